// The Go twin of static_reader.py. With the argument `subjects`, it instead answers each line
// `TEMPLATE PARTITIONS SEED KEY_IN_HEX` with the subject and the key in it, in hex, or with an error.
package main

import (
	"bufio"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/parti-dev/parti/sdk/go-nats/consumer"
	"github.com/parti-dev/parti/sdk/go-nats/subjects"
)

func answer(line string) (string, error) {
	var text, inHex string
	var partitions int
	var seed uint64
	fmt.Sscan(line, &text, &partitions, &seed, &inHex)
	key, _ := hex.DecodeString(inHex)
	template, err := subjects.New(text, partitions, seed)
	if err != nil {
		return "", err
	}
	subject, err := template.Subject(string(key))
	return fmt.Sprintf("%s %x", subject, template.Key(subject)), err
}

func read(text, stream string) error {
	template, err := subjects.New(text, 4, 0)
	if err != nil {
		return err
	}
	conn, err := nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	failed := false
	handle := func(subject string, data []byte) error {
		if string(data) == "fail" && !failed {
			failed = true
			return errors.New("out of stock")
		}
		if string(data) == "slow" {
			fmt.Println("began")
			time.Sleep(time.Second)
		}
		fmt.Printf("ran %s %.8s\n", template.Key(subject), data)
		return nil
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if stream == "" {
		return consumer.SubscribeStatic(ctx, conn, template, func(_ context.Context, m *nats.Msg) error { return handle(m.Subject, m.Data) })
	}
	js, _ := jetstream.New(conn)
	return consumer.RunStatic(ctx, js, template, stream, "app-{{partition}}", func(_ context.Context, m jetstream.Msg) error { return handle(m.Subject(), m.Data()) })
}

func main() {
	if os.Args[1] != "subjects" {
		if err := read(os.Args[1], os.Args[2]); err != nil {
			log.Fatal(err)
		}
		return
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if text, err := answer(lines.Text()); err != nil {
			fmt.Println("error")
		} else {
			fmt.Println(text)
		}
	}
}
