// The vCenter simulator of govmomi, with simulated guests. When a machine with user data (guestinfo.userdata, base64) is powered
// on, the user data runs as a local process, and the machine powers off when it exits. Powering off kills the process tree.
package main

import (
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"flag"
	"fmt"
	"log"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"
)

// option is the last value of an extra configuration option: the simulator appends.
func option(vm *simulator.VirtualMachine, key string) string {
	found := ""
	if vm.Config == nil { // it is still being cloned
		return found
	}
	for _, option := range vm.Config.ExtraConfig {
		if value := option.GetOptionValue(); value.Key == key {
			found, _ = value.Value.(string)
		}
	}
	return found
}

// making gives a new machine an empty configuration, because the simulator's search by UUID crashes on a machine without one.
type making struct{}

func (making) Reference() types.ManagedObjectReference {
	return types.ManagedObjectReference{Type: "TestKit", Value: "making"}
}

func (making) PutObject(object mo.Reference) {
	if vm, ok := object.(*simulator.VirtualMachine); ok && vm.Config == nil {
		vm.Config = &types.VirtualMachineConfigInfo{}
	}
}

func (making) UpdateObject(mo.Reference, []types.PropertyChange) {}

func (making) RemoveObject(types.ManagedObjectReference) {}

// guest is a running process of a machine.
type guest struct {
	command *exec.Cmd
	ended   chan struct{}
}

func start(folder string, id string, script []byte) (*guest, error) {
	dir := filepath.Join(folder, id)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "user-data")
	if err := os.WriteFile(path, script, 0o600); err != nil {
		return nil, err
	}
	console, err := os.Create(filepath.Join(dir, "console"))
	if err != nil {
		return nil, err
	}
	command := exec.Command("sh", path)
	command.Dir = dir
	// The script ends with `poweroff`, which is a stub here: the machine powers off when the script exits.
	command.Env = []string{"PATH=" + filepath.Join(folder, "bin") + ":/usr/bin:/bin", "TMPDIR=" + dir, "HOME=" + dir}
	command.Stdout, command.Stderr = console, console
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := command.Start(); err != nil {
		return nil, err
	}
	running := &guest{command: command, ended: make(chan struct{})}
	go func() {
		_ = command.Wait()
		console.Close()
		close(running.ended)
	}()
	return running, nil
}

func (g *guest) over() bool {
	select {
	case <-g.ended:
		return true
	default:
		return false
	}
}

// end kills a guest with all that descends from it: the runner gives its command a process group of its own.
func (g *guest) end() {
	children := map[int][]int{}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		read, _ := os.ReadFile(path)
		stat := string(read)
		var pid, parent int
		var state string
		_, _ = fmt.Sscan(stat, &pid)
		if _, err := fmt.Sscan(stat[strings.LastIndex(stat, ")")+1:], &state, &parent); err == nil && pid > 1 {
			children[parent] = append(children[parent], pid)
		}
	}
	_ = syscall.Kill(-g.command.Process.Pid, syscall.SIGKILL)
	for left := children[g.command.Process.Pid]; len(left) > 0; left = append(left[1:], children[left[0]]...) {
		_ = syscall.Kill(left[0], syscall.SIGKILL)
	}
}

// syncGuests starts and stops guests according to the power state of their machines.
func syncGuests(folder string, guests map[string]*guest, begun map[string]bool) {
	turn.Lock()
	defer turn.Unlock()
	seen := map[string]bool{}
	for _, entity := range simulator.Map.All("VirtualMachine") {
		vm, ok := entity.(*simulator.VirtualMachine)
		if !ok {
			continue
		}
		id := vm.Self.Value
		seen[id] = true
		var on bool
		var data string
		simulator.Map.WithLock(vm, func() {
			on = vm.Runtime.PowerState == types.VirtualMachinePowerStatePoweredOn
			// Up to 24.4, cloud-init prefers an OVF environment to the user data.
			if vm.Config != nil && vm.Config.VAppConfig == nil {
				data = option(vm, "guestinfo.userdata")
			}
		})
		running := guests[id]
		switch {
		case on && running == nil && !begun[id] && data != "":
			begun[id] = true
			script, err := base64.StdEncoding.DecodeString(data)
			if err == nil && !bytes.HasPrefix(script, []byte("#cloud-config")) {
				guests[id], err = start(folder, id, script)
			}
			if err != nil {
				log.Printf("guest of %s: %v", id, err)
			}
		case on && running != nil && running.over():
			delete(guests, id)
			simulator.Map.WithLock(vm, func() {
				off := types.VirtualMachinePowerStatePoweredOff
				simulator.Map.Update(vm, []types.PropertyChange{
					{Name: "runtime.powerState", Val: off},
					{Name: "summary.runtime.powerState", Val: off},
				})
			})
		case !on:
			// User data runs only at a machine's first start.
			if running != nil {
				running.end()
				delete(guests, id)
			}
		}
	}
	for id, running := range guests {
		if !seen[id] {
			running.end()
			delete(guests, id)
		}
	}
}

func main() {
	listen := flag.String("l", "127.0.0.1:8989", "listen")
	certificate := flag.String("cert", "", "PEM of the server's certificate")
	key := flag.String("key", "", "PEM of its key")
	user := flag.String("username", "user", "the user name")
	password := flag.String("password-file", "", "file with the password")
	folder := flag.String("guests", "", "folder for guests")
	model := simulator.VPX()
	model.Host = 0
	flag.IntVar(&model.Cluster, "cluster", 4, "clusters")
	flag.IntVar(&model.ClusterHost, "host", 1, "hosts per cluster")
	flag.IntVar(&model.Machine, "vm", 2, "machines per cluster: the template, and one of another user")
	flag.Parse()
	model.Autostart = false
	secret, err := os.ReadFile(*password)
	if err != nil {
		log.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(*certificate, *key)
	if err != nil {
		log.Fatal(err)
	}
	bin := filepath.Join(*folder, "bin")
	if err := os.MkdirAll(bin, 0o700); err != nil {
		log.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(bin, "poweroff"), []byte("#!/bin/sh\n"), 0o700); err != nil {
		log.Fatal(err)
	}
	addSpecification()
	if err := model.Create(); err != nil {
		log.Fatal(err)
	}
	simulator.Map.AddHandler(making{})
	prepareInventory()
	model.Service.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	model.Service.Listen = &url.URL{Host: *listen, User: url.UserPassword(*user, string(secret))}
	server := model.Service.NewServer()
	stage(model.Service, string(secret))
	fmt.Println("vCenter simulator at", server.URL.Host)
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGINT, syscall.SIGTERM)
	guests, begun := map[string]*guest{}, map[string]bool{}
	for {
		select {
		case <-stop:
			for _, running := range guests {
				running.end()
			}
			model.Remove()
			server.Close()
			return
		case <-time.After(10 * time.Millisecond):
			syncGuests(*folder, guests, begun)
		}
	}
}
