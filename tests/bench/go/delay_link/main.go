//go:build linux

// A network link for benchmarks: relays TCP on loopback, and delays each direction.
//
//	delay_link TARGET_PORT MICROSECONDS
//
// It prints its own port, and then replies to each line of its input until the input ends:
//
//	bytes    the bytes that it has relayed to the target, and from the target
//	ping     the median round trip to an echo behind the same delay, in milliseconds
//
// Go's timers can be a millisecond late, so each direction has a thread that waits in ppoll. While
// data flows, the system calls are raw. Ordinary ones would keep waking the runtime's monitor
// thread, which takes CPU time from the systems that are measured.
package main

import (
	"bufio"
	"bytes"
	"fmt"
	"log"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	threadsMax = 32   // a thread in a raw call occupies one of the runtime's processors
	chunksMax  = 1024 // per direction; a full queue stops reading
	idleAfter  = 5 * time.Millisecond
	pingFor    = 20 * time.Millisecond
	pingsMin   = 21
	pollIn     = 1
)

type chunk struct {
	due  time.Time
	data []byte
}

type link struct {
	delay       time.Duration
	forth, back atomic.Int64
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// detach takes a connection away from Go's poller. The file's Fd is a blocking socket.
func detach(conn net.Conn) *os.File {
	defer conn.Close()
	file := must(conn.(*net.TCPConn).File())
	must(0, syscall.SetNonblock(int(file.Fd()), false))
	return file
}

// readable waits up to limit for input. With a socket of -1, it only sleeps.
func readable(socket int, limit time.Duration) bool {
	request := struct {
		socket          int32
		wanted, arrived int16
	}{socket: int32(socket), wanted: pollIn}
	timeout := syscall.NsecToTimespec(int64(max(limit, 0)))
	sockets, wait := unsafe.Pointer(&request), unsafe.Pointer(&timeout)
	if limit > idleAfter {
		syscall.Syscall6(syscall.SYS_PPOLL, uintptr(sockets), 1, uintptr(wait), 0, 0, 0)
	} else {
		syscall.RawSyscall6(syscall.SYS_PPOLL, uintptr(sockets), 1, uintptr(wait), 0, 0, 0)
	}
	return request.arrived != 0
}

// transfer sends or receives without waiting. It returns the number of bytes, or 0 after an error.
func transfer(call uintptr, socket int, data []byte) int {
	size, _, errno := syscall.RawSyscall6(call, uintptr(socket),
		uintptr(unsafe.Pointer(&data[0])), uintptr(len(data)), syscall.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(size)
}

// send writes all data, and returns whether the connection still works.
func send(socket int, data []byte) bool {
	for sent := transfer(syscall.SYS_SENDTO, socket, data); sent < len(data); {
		size, err := syscall.Write(socket, data[sent:])
		if err != nil {
			return false
		}
		sent += size
	}
	return true
}

// carry copies one direction until it ends. It reads on while data waits, so delays do not add up.
func carry(from, to int, delay time.Duration, count *atomic.Int64) {
	runtime.LockOSThread()
	syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, 1, 0) // the default is 50 µs
	defer syscall.Shutdown(to, syscall.SHUT_WR)
	var queue []chunk
	buffer := make([]byte, 64<<10)
	for from >= 0 || len(queue) > 0 {
		hasInput := false
		if len(queue) == 0 {
			hasInput = readable(from, idleAfter) || readable(from, time.Hour)
		} else if left := time.Until(queue[0].due); left <= 0 {
			count.Add(int64(len(queue[0].data)))
			if !send(to, queue[0].data) {
				return
			}
			queue = slices.Delete(queue, 0, 1)
		} else if len(queue) < chunksMax {
			hasInput = readable(from, left)
		} else {
			readable(-1, left)
		}
		if !hasInput {
			continue
		}
		if size := transfer(syscall.SYS_RECVFROM, from, buffer); size > 0 {
			queue = append(queue, chunk{time.Now().Add(delay), bytes.Clone(buffer[:size])})
		} else {
			from = -1
		}
	}
}

// serve listens on a free port, which it returns, and handles each connection concurrently.
func serve(handle func(socket int)) string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		for {
			file := detach(must(listener.Accept()))
			go func() {
				defer file.Close()
				handle(int(file.Fd()))
			}()
		}
	}()
	return fmt.Sprint(listener.Addr().(*net.TCPAddr).Port)
}

// open returns a new port that leads to the target port.
func (l *link) open(target string) string {
	return serve(func(near int) {
		conn, err := net.Dial("tcp", "127.0.0.1:"+target)
		if err != nil {
			return // the caller sees a closed connection
		}
		file := detach(conn)
		defer file.Close()
		far := int(file.Fd())
		var directions sync.WaitGroup
		directions.Go(func() { carry(near, far, l.delay, &l.forth) })
		directions.Go(func() { carry(far, near, l.delay, &l.back) })
		directions.Wait()
	})
}

// ping returns the median round trip of one byte to the echo on a port.
func ping(port string) time.Duration {
	file := detach(must(net.Dial("tcp", "127.0.0.1:"+port)))
	defer file.Close()
	socket, data := int(file.Fd()), []byte{0}
	var took []time.Duration
	for begun := time.Now(); len(took) < pingsMin || time.Since(begun) < pingFor; {
		sent := time.Now()
		send(socket, data)
		for !readable(socket, idleAfter) && time.Since(sent) < 30*time.Second {
		}
		if transfer(syscall.SYS_RECVFROM, socket, data) == 0 {
			log.Fatal("the echo did not reply to a ping")
		}
		took = append(took, time.Since(sent))
	}
	slices.Sort(took)
	return took[len(took)/2]
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: delay_link TARGET_PORT MICROSECONDS")
	}
	runtime.GOMAXPROCS(threadsMax)
	delay := must(time.ParseDuration(os.Args[2] + "us"))
	traffic, probe := link{delay: delay}, link{delay: delay}
	echo := probe.open(serve(func(socket int) { carry(socket, socket, 0, new(atomic.Int64)) }))
	fmt.Println(traffic.open(os.Args[1]))
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch input.Text() {
		case "bytes":
			fmt.Println(traffic.forth.Load(), traffic.back.Load())
		case "ping":
			fmt.Println(ping(echo).Seconds() * 1000)
		default:
			log.Fatalf("no command %q; there are bytes and ping", input.Text())
		}
	}
}
