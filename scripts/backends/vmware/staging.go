// What tests need of a vCenter beyond the simulator: another user who meddles with machines, and clones that are customised.
package main

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"

	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/types"
)

// turn is held by whoever reads or changes machines: the simulator's own locks let a call crash at one that is half made or
// half deleted.
var turn sync.Mutex

// addSpecification adds "lab", which shows in the address of a machine that got it.
func addSpecification() {
	item := simulator.DefaultCustomizationSpec[0]
	item.Info.Name = "lab"
	address := &types.CustomizationFixedIp{IpAddress: "192.0.2.7"}
	item.Spec.NicSettingMap = []types.CustomizationAdapterMapping{{Adapter: types.CustomizationIPSettings{Ip: address}}}
	simulator.DefaultCustomizationSpec = append(simulator.DefaultCustomizationSpec, item)
}

// withMachine tells whether there is a machine of this name, and does something to it.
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

var deeds = map[string]func(*simulator.Context, *simulator.VirtualMachine){
	"off": func(ctx *simulator.Context, vm *simulator.VirtualMachine) {
		vm.PowerOffVMTask(ctx, &types.PowerOffVM_Task{This: vm.Self})
	},
	// so quickly that nobody sees it off
	"delete": func(ctx *simulator.Context, vm *simulator.VirtualMachine) {
		vm.Runtime.PowerState = types.VirtualMachinePowerStatePoweredOff
		vm.DestroyTask(ctx, &types.Destroy_Task{This: vm.Self})
		vm.Runtime.PowerState = types.VirtualMachinePowerStatePoweredOn
	},
	// on, with an A100 and a network card
	"occupy": func(ctx *simulator.Context, vm *simulator.VirtualMachine) {
		if vm.Config.Annotation != "occupies" {
			devices := []types.BaseVirtualDeviceConfigSpec{passthrough(0x10de, "20b2"), passthrough(0x15b3, "1017")}
			spec := types.VirtualMachineConfigSpec{Annotation: "occupies", DeviceChange: devices}
			vm.ReconfigVMTask(ctx, &types.ReconfigVM_Task{This: vm.Self, Spec: spec})
		}
		vm.PowerOnVMTask(ctx, &types.PowerOnVM_Task{This: vm.Self})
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
		session := &simulator.Session{UserSession: types.UserSession{UserName: user}, Registry: simulator.NewRegistry()}
		deed := deeds[r.FormValue("what")]
		do := func(vm *simulator.VirtualMachine) {
			deed(&simulator.Context{Context: context.Background(), Session: session, Map: simulator.Map, Caller: &vm.Self}, vm)
		}
		if deed == nil || !withMachine(r.FormValue("machine"), do) {
			w.WriteHeader(http.StatusNotFound)
		}
	})
	// The simulator customises machines, but overlooks the specification of a clone: it is handed on before the clone is
	// answered. A pattern with a host goes before the simulator's own.
	service.ServeMux.HandleFunc("localhost/sdk", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		var clone *types.CloneVM_Task
		if method, err := simulator.UnmarshalBody(types.TypeFunc(), body); err == nil {
			if method.Name != "WaitForUpdatesEx" {
				turn.Lock()
				defer turn.Unlock()
			}
			clone, _ = method.Body.(*types.CloneVM_Task)
		}
		if clone == nil || clone.Spec.Customization == nil {
			service.ServeSDK(w, r)
			return
		}
		answer := httptest.NewRecorder()
		service.ServeSDK(answer, r)
		withMachine(clone.Name, func(vm *simulator.VirtualMachine) {
			vm.CustomizeVMTask(&types.CustomizeVM_Task{This: vm.Self, Spec: *clone.Spec.Customization})
		})
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	})
}
