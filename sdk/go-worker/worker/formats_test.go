package worker

import (
	"fmt"
	"strings"
	"testing"
)

// The expected partitions and links are those of the Python SDK.
func TestKeysHashAsInTheOtherSDKs(t *testing.T) {
	for length, want := range map[int]int{0: 19999, 1: 31423, 3: 42410, 7: 18707, 60: 10214, 100: 26283, 500: 44222} {
		if got := PartitionOf(strings.Repeat("é", length)+"a", 65536); got != want {
			t.Errorf("length %d: got %d, want %d", length, got, want)
		}
	}
	if link := (&caller{concurrency: ByKey, partition: 3, key: "alice"}).link(); link != "3/4deaec0cce54da89" {
		t.Error(link)
	}
}

func TestAnAddressMayHaveEachFormOfTheManual(t *testing.T) {
	for address, want := range map[string]string{
		"": "127.0.0.1:5100", "localhost": "localhost:5100", "[::1]": "[::1]:5100", "[::1]:7000": "[::1]:7000",
		":7000": "127.0.0.1:7000", "7000": "127.0.0.1:7000", "http://localhost:7000/": "localhost:7000",
		"unix:/run/parti/app.sock": "unix:/run/parti/app.sock",
		"https://localhost":        "", "localhost:70000": "", "localhost:0": "", "a b": "", "::1": "",
	} {
		target, err := targetOf(address)
		if got := strings.TrimPrefix(target, "passthrough:///"); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q and %v, want %q", address, got, err, want)
		}
	}
}

func TestTheUnreadableFieldsOfAnItemGetTheirDefaults(t *testing.T) {
	for value, want := range map[string]string{
		`{}`: "1 ", `not json`: "1 ", `[]`: "1 ", `{"weight": 0, "data": null}`: "1 ", `{"Weight": 2}`: "1 ",
		`{"weight": "5", "data": "gold"}`: `1 "gold"`, `{"weight": 1000001}`: "1 ", `{"weight": 5, "data": [1, 2]}`: "5 [1,2]",
	} {
		if item := decodeItem("a", []byte(value)); fmt.Sprintf("%d %s", item.Weight, []byte(item.Data)) != want {
			t.Errorf("%s: got %v, want %s", value, item, want)
		}
	}
}
