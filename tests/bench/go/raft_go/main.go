// One member of a durable group of hashicorp/raft on raft-wal: the peer of group_member.py.
//
//	raft_go NUMBER FOLDER
//
// It prints its address and reads the same lines: `start ADDRESS...`, then at the first member
// `run WRITERS 1 SECONDS`, which it answers with one line of JSON.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

const timeout = 30 * time.Second

var command = bytes.Repeat([]byte("x"), 64)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

type counter struct{ applied int }

func (c *counter) Apply(*raft.Log) any               { c.applied++; return nil }
func (*counter) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }
func (*counter) Restore(io.ReadCloser) error         { return errors.ErrUnsupported }

func open(id, folder string, transport raft.Transport) *raft.Raft {
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput = raft.ServerID(id), io.Discard
	config.SnapshotThreshold = math.MaxUint64
	config.LeaderLeaseTimeout = config.HeartbeatTimeout // a busy machine must not depose it
	// The largest batches that it allows: the default of 64 holds 512 writers back.
	config.MaxAppendEntries, config.BatchApplyCh = 1024, true
	check(os.MkdirAll(folder, 0o700))
	store := must(wal.Open(folder))
	snapshots := raft.NewDiscardSnapshotStore()
	cached := must(raft.NewLogCache(4096, store))
	return must(raft.NewRaft(config, &counter{}, cached, store, snapshots, transport))
}

// lead founds the group. Only this member knows of it, so no other can win the first election.
func lead(node *raft.Raft, addresses []string) {
	var group raft.Configuration
	for place, address := range addresses {
		id := raft.ServerID(strconv.Itoa(place + 1))
		group.Servers = append(group.Servers, raft.Server{ID: id, Address: raft.ServerAddress(address)})
	}
	check(node.BootstrapCluster(group).Error())
	select {
	case <-node.LeaderCh():
		check(node.Barrier(timeout).Error())
	case <-time.After(timeout):
		log.Fatal("no leader within ", timeout)
	}
}

func measure(node *raft.Raft, writers int, length time.Duration) map[string]float64 {
	took := make([][]float64, writers)
	begun := time.Now()
	var running sync.WaitGroup
	for writer := range writers {
		running.Go(func() {
			for sent := time.Now(); sent.Sub(begun) < length; sent = time.Now() {
				check(node.Apply(command, timeout).Error())
				took[writer] = append(took[writer], time.Since(sent).Seconds()*1000)
			}
		})
	}
	running.Wait()
	seconds := time.Since(begun).Seconds()
	all := slices.Concat(took...)
	slices.Sort(all)
	return map[string]float64{
		"per_second": float64(len(all)) / seconds,
		"p50_ms":     all[len(all)/2],
		"p99_ms":     all[len(all)*99/100],
	}
}

func main() {
	transport := must(raft.NewTCPTransport("127.0.0.1:0", nil, 3, timeout, io.Discard))
	node := open(os.Args[1], os.Args[2], transport)
	fmt.Println(transport.LocalAddr())
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch words := strings.Fields(lines.Text()); {
		case words[0] == "run":
			writers, length := must(strconv.Atoi(words[1])), must(time.ParseDuration(words[3]+"s"))
			check(json.NewEncoder(os.Stdout).Encode(measure(node, writers, length)))
		case os.Args[1] == "1":
			lead(node, words[1:])
			fmt.Println("leading")
		}
	}
}
