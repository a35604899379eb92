// Command go_names prints the exported names of the package in the working directory as facts (see common.py).
package main

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"log"
	"strings"
)

func main() {
	pkg, err := importer.ForCompiler(token.NewFileSet(), "source", nil).(types.ImporterFrom).ImportFrom(".", ".", 0)
	if err != nil {
		log.Fatal(err)
	}
	for _, name := range pkg.Scope().Names() {
		if token.IsExported(name) {
			describe(pkg.Name()+"."+name, pkg.Scope().Lookup(name))
		}
	}
}

func describe(name string, object types.Object) {
	switch object := object.(type) {
	case *types.Const:
		fmt.Printf("%s: %s = %s\n", name, text(object.Type()), object.Val().ExactString())
	case *types.TypeName:
		describeType(name, object.Type())
	default:
		fmt.Printf("%s: %s\n", name, text(object.Type()))
	}
}

func describeType(name string, named types.Type) {
	switch underlying := named.Underlying().(type) {
	case *types.Struct:
		fmt.Println(name, "is a struct")
		for i := 0; i < underlying.NumFields(); i++ {
			if field := underlying.Field(i); field.Exported() {
				describe(name+"."+field.Name(), field)
			}
		}
	case *types.Interface:
		var required []string
		for i := 0; i < underlying.NumMethods(); i++ {
			required = append(required, underlying.Method(i).Name())
		}
		fmt.Printf("%s requires only: {%s}\n", name, strings.Join(required, ", "))
	default:
		fmt.Println(name, "is", text(underlying))
	}
	if types.Comparable(named) {
		fmt.Println(name, "is comparable")
	}
	for receiver, of := range map[string]types.Type{name: named, "(*" + name + ")": types.NewPointer(named)} {
		methods := types.NewMethodSet(of)
		for i := 0; i < methods.Len(); i++ {
			if method := methods.At(i).Obj(); method.Exported() {
				describe(receiver+"."+method.Name(), method)
			}
		}
	}
}

// text writes a type. The names of parameters are no part of it.
func text(of types.Type) string {
	signature, ok := of.(*types.Signature)
	if !ok {
		return types.TypeString(of, (*types.Package).Name)
	}
	list := func(tuple *types.Tuple, variadic bool) string {
		var each []string
		for i := 0; i < tuple.Len(); i++ {
			each = append(each, text(tuple.At(i).Type()))
		}
		if variadic {
			each[len(each)-1] = "..." + strings.TrimPrefix(each[len(each)-1], "[]")
		}
		return "(" + strings.Join(each, ", ") + ")"
	}
	return "func" + list(signature.Params(), signature.Variadic()) + " " + list(signature.Results(), false)
}
