package main

// This file reaches by their names the parts of the SDK that a release lacks, so that the driver builds against it.

import (
	"errors"
	"math"
	"reflect"
	"time"
)

// atOnce is the value of tenure.AtOnce.
const atOnce time.Duration = math.MinInt64

var errLacking = errors.New("this SDK lacks an option or a call of the command")

// fields has values for the fields of a struct, by their names.
type fields map[string]any

// failIfLacking turns the panic of the functions below into an error. It must be deferred.
func failIfLacking(err *error) {
	if cause := recover(); cause == errLacking {
		*err = errLacking
	} else if cause != nil {
		panic(cause)
	}
}

func present(member reflect.Value) reflect.Value {
	if !member.IsValid() {
		panic(errLacking)
	}
	return member
}

// set copies those values that are not zero into the struct behind a pointer.
func set(target any, values fields) {
	for name, value := range values {
		if given := reflect.ValueOf(value); !given.IsZero() {
			present(reflect.ValueOf(target).Elem().FieldByName(name)).Set(given)
		}
	}
}

func get(source any, name string) any {
	return present(reflect.Indirect(reflect.ValueOf(source)).FieldByName(name)).Interface()
}

// call returns the results of a method. Arguments of the type fields become structs of their parameter.
func call(receiver any, name string, arguments ...any) (results []any) {
	method, values := present(reflect.ValueOf(receiver).MethodByName(name)), []reflect.Value{}
	for _, argument := range arguments {
		value := reflect.ValueOf(argument)
		if given, ok := argument.(fields); ok {
			parameter := method.Type().In(min(len(values), method.Type().NumIn()-1))
			if method.Type().IsVariadic() {
				parameter = parameter.Elem()
			}
			value = reflect.New(parameter).Elem()
			set(value.Addr().Interface(), given)
		}
		values = append(values, value)
	}
	for _, result := range method.Call(values) {
		results = append(results, result.Interface())
	}
	return results
}

// number returns the number of a sublease, or nil.
func number(lease any) any {
	if numbered, ok := lease.(interface{ Number() (int, bool) }); ok {
		if number, isSublease := numbered.Number(); isSublease {
			return number
		}
	}
	return nil
}
