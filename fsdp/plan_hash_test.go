package fsdp

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

func TestStepEncodingCoversEveryField(t *testing.T) {
	ops := append(device.Ops(),
		&collective.AllGather{}, &collective.ReduceScatter{}, &collective.AllReduce{}, &collective.AllToAll{}, &collective.Shift{})
	for _, op := range ops {
		step := Step{Op: op}
		var change func(name string, v reflect.Value)
		change = func(name string, v reflect.Value) {
			before := appendStep(nil, &step)
			switch v.Kind() {
			case reflect.Struct:
				for i := range v.NumField() {
					change(name+"."+v.Type().Field(i).Name, v.Field(i))
				}
				return
			case reflect.Slice:
				v.Set(reflect.MakeSlice(v.Type(), 1, 1))
				change(name+"[0]", v.Index(0))
			case reflect.Bool:
				v.SetBool(true)
			default:
				v.Set(reflect.ValueOf(1).Convert(v.Type()))
			}
			if bytes.Equal(before, appendStep(nil, &step)) {
				t.Errorf("the encoding omits %s", name)
			}
		}
		change(device.Name(op), reflect.ValueOf(op).Elem())
		change("Unit", reflect.ValueOf(&step.Unit).Elem())
		change("Axis", reflect.ValueOf(&step.Axis).Elem())
		change("Cut", reflect.ValueOf(&step.Cut).Elem())
	}
}
