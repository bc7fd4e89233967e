// What tests need beyond the simulator: another user who changes machines, outages, and a handler that applies checks.go.
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/types"
)

// turn serialises all access to machines: the simulator's own locks let a call crash on a half-created or half-deleted one.
var turn sync.Mutex

// Guarded by turn.
var (
	logins int
	// The first method that was called to stop each machine.
	firstStops = map[types.ManagedObjectReference]string{}
	// The machine at whose next read the reader's session ends.
	endSessionAt types.ManagedObjectReference
	// The cookie of the session that ended.
	endedSession string
	// The configuration of the machine whose datastore is down.
	hiddenConfig *types.VirtualMachineConfigInfo
)

// addSpecification adds "lab", which shows in the address of a machine that got it.
func addSpecification() {
	item := simulator.DefaultCustomizationSpec[0]
	item.Info.Name = "lab"
	address := &types.CustomizationFixedIp{IpAddress: "192.0.2.7"}
	item.Spec.NicSettingMap = []types.CustomizationAdapterMapping{{Adapter: types.CustomizationIPSettings{Ip: address}}}
	simulator.DefaultCustomizationSpec = append(simulator.DefaultCustomizationSpec, item)
}

// withMachine calls do on the machine of this name, and returns whether it exists.
func withMachine(name string, do func(*simulator.VirtualMachine)) bool {
	for _, entity := range simulator.Map.All("VirtualMachine") {
		if vm, ok := entity.(*simulator.VirtualMachine); ok && vm.Name == name {
			simulator.Map.WithLock(vm, func() { do(vm) })
			return true
		}
	}
	return false
}

func passthrough(vendor int16, device string) types.BaseVirtualDeviceConfigSpec {
	backing := &types.VirtualPCIPassthroughDeviceBackingInfo{VendorId: vendor, DeviceId: device}
	return &types.VirtualDeviceConfigSpec{
		Operation: types.VirtualDeviceConfigSpecOperationAdd,
		Device:    &types.VirtualPCIPassthrough{VirtualDevice: types.VirtualDevice{Key: -1, Backing: backing}},
	}
}

var actions = map[string]func(*simulator.Context, *simulator.VirtualMachine){
	"off": func(ctx *simulator.Context, vm *simulator.VirtualMachine) {
		vm.PowerOffVMTask(ctx, &types.PowerOffVM_Task{This: vm.Self})
	},
	// Deletes it without a visible power-off.
	"delete": func(ctx *simulator.Context, vm *simulator.VirtualMachine) {
		vm.Runtime.PowerState = types.VirtualMachinePowerStatePoweredOff
		vm.DestroyTask(ctx, &types.Destroy_Task{This: vm.Self})
		vm.Runtime.PowerState = types.VirtualMachinePowerStatePoweredOn
	},
	// Powers it on with an A100 and a network card.
	"occupy": func(ctx *simulator.Context, vm *simulator.VirtualMachine) {
		if vm.Config.Annotation != "occupies" {
			devices := []types.BaseVirtualDeviceConfigSpec{passthrough(0x10de, "20b2"), passthrough(0x15b3, "1017")}
			spec := types.VirtualMachineConfigSpec{Annotation: "occupies", DeviceChange: devices}
			vm.ReconfigVMTask(ctx, &types.ReconfigVM_Task{This: vm.Self, Spec: spec})
		}
		vm.PowerOnVMTask(ctx, &types.PowerOnVM_Task{This: vm.Self})
	},
	"end-session-at-next-read": func(_ *simulator.Context, vm *simulator.VirtualMachine) {
		endSessionAt = vm.Self
	},
	"lose-datastore": func(_ *simulator.Context, vm *simulator.VirtualMachine) {
		hiddenConfig, vm.Config = vm.Config, &types.VirtualMachineConfigInfo{InstanceUuid: vm.Config.InstanceUuid}
		vm.Runtime.ConnectionState = types.VirtualMachineConnectionStateInaccessible
	},
	"restore-datastore": func(_ *simulator.Context, vm *simulator.VirtualMachine) {
		vm.Config, vm.Runtime.ConnectionState = hiddenConfig, types.VirtualMachineConnectionStateConnected
	},
	"fail-customisation": func(ctx *simulator.Context, vm *simulator.VirtualMachine) {
		event := &types.CustomizationNetworkSetupFailed{}
		event.Vm = &types.VmEventArgument{Vm: vm.Self}
		event.FullFormattedMessage = "An error occurred while setting up network properties of the guest OS."
		ctx.Session.UserName = ""
		events := simulator.Map.EventManager()
		simulator.Map.WithLock(events, func() { events.PostEvent(ctx, &types.PostEvent{EventToPost: event}) })
	},
}

func stage(service *simulator.Service, password string) {
	service.ServeMux.HandleFunc("/stage", func(w http.ResponseWriter, r *http.Request) {
		user, given, _ := r.BasicAuth()
		if given != password {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		turn.Lock()
		defer turn.Unlock()
		if r.FormValue("what") == "count-logins" {
			fmt.Fprint(w, logins)
			return
		}
		if r.FormValue("what") == "first-stop" {
			withMachine(r.FormValue("machine"), func(vm *simulator.VirtualMachine) { fmt.Fprint(w, firstStops[vm.Self]) })
			return
		}
		session := &simulator.Session{UserSession: types.UserSession{UserName: user}, Registry: simulator.NewRegistry()}
		action := actions[r.FormValue("what")]
		do := func(vm *simulator.VirtualMachine) {
			action(&simulator.Context{Context: context.Background(), Session: session, Map: simulator.Map, Caller: &vm.Self}, vm)
		}
		if action == nil || !withMachine(r.FormValue("machine"), do) {
			w.WriteHeader(http.StatusNotFound)
		}
	})
	// A pattern with a host takes precedence over the simulator's own.
	service.ServeMux.HandleFunc("localhost/sdk", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		method, err := simulator.UnmarshalBody(types.TypeFunc(), body)
		if err != nil || method.Name == "WaitForUpdatesEx" {
			service.ServeSDK(w, r)
			return
		}
		turn.Lock()
		defer turn.Unlock()
		if kind, message := refusal(method); kind != "" {
			writeFault(w, kind, message)
			return
		}
		if method.Name == "Login" {
			logins++
		}
		if (method.Name == "ShutdownGuest" || method.Name == "PowerOffVM_Task") && firstStops[method.This] == "" {
			firstStops[method.This] = method.Name
		}
		if read, ok := method.Body.(*types.RetrievePropertiesEx); ok && read.SpecSet[0].ObjectSet[0].Obj == endSessionAt {
			endSessionAt, endedSession = types.ManagedObjectReference{}, r.Header.Get("Cookie")
		}
		if r.Header.Get("Cookie") == endedSession {
			r.Header.Del("Cookie")
		}
		service.ServeSDK(w, r)
		// The turn is still held, so nobody sees the clone before it is complete.
		if clone, ok := method.Body.(*types.CloneVM_Task); ok {
			withMachine(clone.Name, func(vm *simulator.VirtualMachine) {
				if vm.Config.Annotation == "" {
					inherit(vm, clone)
				}
			})
		}
	})
}
