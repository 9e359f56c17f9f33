// The HTTP client with which parti's entities and Restate's virtual objects are both called.
//
//	calls_go URL CALLERS KEYS SECONDS    runs closed loops and prints their figures as JSON
//
// KEY in the URL stands for the key. Each call must return a count above the last one that its
// caller got for that key. Any other answer ends the program with an error.
package main

import (
	"bytes"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func post(client *http.Client, url string) int {
	response := must(client.Do(must(http.NewRequest("POST", url, nil))))
	defer response.Body.Close()
	body := must(io.ReadAll(response.Body))
	if response.StatusCode != http.StatusOK {
		log.Fatalf("%s: %s: %s", url, response.Status, body)
	}
	return must(strconv.Atoi(string(bytes.TrimSpace(body))))
}

func main() {
	callers, keys := must(strconv.Atoi(os.Args[2])), must(strconv.ParseInt(os.Args[3], 10, 64))
	length := must(time.ParseDuration(os.Args[4] + "s"))
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}, Timeout: time.Minute}
	took := make([][]float64, callers)
	var calls atomic.Int64
	var running sync.WaitGroup
	begun := time.Now()
	for caller := range callers {
		running.Go(func() {
			last := map[int64]int{}
			for sent := time.Now(); took[caller] == nil || sent.Sub(begun) < length; sent = time.Now() {
				key := (calls.Add(1) - 1) % keys
				count := post(client, strings.Replace(os.Args[1], "KEY", strconv.FormatInt(key, 10), 1))
				took[caller] = append(took[caller], time.Since(sent).Seconds()*1000)
				if count <= last[key] {
					log.Fatalf("key %d answered %d after %d", key, count, last[key])
				}
				last[key] = count
			}
		})
	}
	running.Wait()
	seconds := time.Since(begun).Seconds()
	all := slices.Concat(took...)
	slices.Sort(all)
	must(0, json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"per_second": float64(len(all)) / seconds,
		"p50_ms":     all[len(all)/2],
		"p99_ms":     all[len(all)*99/100],
	}))
}
