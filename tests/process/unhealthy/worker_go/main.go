// The Go twin of the mode "function" of ../worker.py. Its argument is the same file of URLs.
package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"net"
	"net/url"
	"os"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

// ask asks PostgreSQL whether it offers TLS, which needs no driver.
func ask(ctx context.Context, address string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err = conn.Write([]byte{0, 0, 0, 8, 4, 0xd2, 0x16, 0x2f}); err == nil {
		_, err = io.ReadFull(conn, make([]byte, 1))
	}
	return err
}

func main() {
	var urls map[string]string
	text, _ := os.ReadFile(os.Args[1]) // without it, Unmarshal fails
	if err := json.Unmarshal(text, &urls); err != nil {
		log.Fatal(err)
	}
	database, err := url.Parse(urls[os.Getenv("PARTI_MEMBER")])
	if err != nil || database.Host == "" {
		log.Fatal("no address for this member: ", err)
	}
	w := worker.Worker{
		Handle:      func(ctx context.Context, m *worker.Message) ([]byte, error) { return m.Data, ask(ctx, database.Host) },
		HealthCheck: func(ctx context.Context) error { return ask(ctx, database.Host) },
	}
	if err := w.Run(); err != nil {
		log.Fatal(err)
	}
}
