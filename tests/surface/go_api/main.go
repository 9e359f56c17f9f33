// Prints the public surface of the Go package in a folder, with one line for each fact that a
// program can rely on. The names of parameters are left out, because they may change.
package main

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	positions := token.NewFileSet()
	var files []*ast.File
	paths, _ := filepath.Glob(filepath.Join(os.Args[1], "*.go"))
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		file, err := parser.ParseFile(positions, path, nil, 0)
		if err != nil {
			log.Fatal(err)
		}
		files = append(files, file)
	}
	checked, err := (&types.Config{Importer: importer.ForCompiler(positions, "gc", exports(os.Args[1]))}).Check(files[0].Name.Name, positions, files, nil)
	if err != nil {
		log.Fatal(err)
	}
	for _, name := range checked.Scope().Names() {
		switch object := checked.Scope().Lookup(name); object := object.(type) {
		case *types.Const:
			public(object, "const %s %s = %s", name, object.Type(), object.Val())
		case *types.Var:
			public(object, "var %s %s", name, object.Type())
		case *types.Func:
			public(object, "func %s%s%s", name, parameters(object.Signature().TypeParams()), show(object.Type()))
		case *types.TypeName:
			if object.Exported() {
				describe(name, types.Unalias(object.Type()).(*types.Named))
			}
		}
	}
}

// exports returns the lookup of the compiled packages that the package in a folder imports.
func exports(folder string) importer.Lookup {
	list := exec.Command("go", "list", "-e", "-deps", "-export", "-f", "{{.ImportPath}} {{.Export}}")
	var messages strings.Builder // such as those about downloads, which are no part of the API
	list.Dir, list.Stderr = folder, &messages
	lines, err := list.Output()
	if err != nil {
		log.Fatalf("%v: %s", err, &messages)
	}
	files := map[string]string{}
	for _, line := range strings.Split(string(lines), "\n") {
		path, file, _ := strings.Cut(line, " ")
		files[path] = file
	}
	return func(path string) (io.ReadCloser, error) { return os.Open(files[path]) }
}

func public(object types.Object, format string, args ...any) {
	if object.Exported() {
		fmt.Printf(format+"\n", args...)
	}
}

func describe(name string, t *types.Named) {
	form := show(t.Underlying())
	switch underlying := t.Underlying().(type) {
	case *types.Struct:
		form = "struct"
		for index := range underlying.NumFields() {
			field := underlying.Field(index)
			public(field, "field %s.%s %s %q", name, field.Name(), show(field.Type()), underlying.Tag(index))
		}
	case *types.Interface:
		form = "interface"
	}
	fmt.Printf("type %s%s %s\n", name, parameters(t.TypeParams()), form)
	if types.Comparable(t) {
		fmt.Printf("type %s is comparable\n", name)
	}
	for _, receiver := range []types.Type{t, types.NewPointer(t)} {
		for method := range types.NewMethodSet(receiver).Methods() {
			public(method.Obj(), "method (%s) %s%s", receiver, method.Obj().Name(), show(method.Type()))
		}
	}
}

func parameters(list *types.TypeParamList) (text string) {
	for parameter := range list.TypeParams() {
		text += fmt.Sprintf("[%s %s]", parameter, parameter.Constraint())
	}
	return text
}

func show(t types.Type) string {
	signature, ok := t.(*types.Signature)
	if !ok {
		return t.String()
	}
	list := func(tuple *types.Tuple) string {
		var each []string
		for variable := range tuple.Variables() {
			each = append(each, show(variable.Type()))
		}
		return strings.Join(each, ", ")
	}
	dots := map[bool]string{true: "..."}[signature.Variadic()]
	return fmt.Sprintf("(%s%s) (%s)", list(signature.Params()), dots, list(signature.Results()))
}
