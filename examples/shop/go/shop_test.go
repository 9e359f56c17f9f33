package main

import (
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type step struct {
	Call, Key, ID string
	Args          parti.Args
	Expect        map[string]any
	Advance       int
	Restart       bool
}

func TestScenarios(t *testing.T) {
	var scenarios map[string][]step
	data, err := os.ReadFile("../scenarios.json")
	if err = errors.Join(err, json.Unmarshal(data, &scenarios)); err != nil {
		t.Fatal(err)
	}
	for name, steps := range scenarios {
		t.Run(name, func(t *testing.T) {
			sandbox := parti.NewSandbox(article, customer)
			for _, step := range steps {
				run(t, sandbox, step)
			}
		})
	}
}

func run(t *testing.T, sandbox *parti.Sandbox, step step) {
	kind, method, isCall := strings.Cut(step.Call, ".")
	if step.Restart {
		sandbox.Restart(article, customer)
	} else if !isCall {
		if err := sandbox.Advance(time.Duration(step.Advance) * time.Second); err != nil {
			t.Fatal(err)
		}
	} else {
		result, err := parti.Remote[parti.Args, any](kind, method).
			Call(t.Context(), sandbox, step.Key, step.Args, parti.WithID(step.ID))
		got := map[string]any{"ok": result}
		if raised := (*parti.EntityError)(nil); errors.As(err, &raised) {
			got = map[string]any{"error": raised.Code, "args": raised.Args}
		}
		if !reflect.DeepEqual(got, step.Expect) {
			t.Fatalf("%+v: got %v, %v", step, got, err)
		}
	}
}
