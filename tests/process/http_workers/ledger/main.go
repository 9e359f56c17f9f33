// A plain server that notes the beginning and the end of each message in one file, which the
// servers of all members share. It ends at SIGTERM at once, as servers do that were not told better.
package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"time"
)

func main() {
	ledger, err := os.OpenFile(os.Args[1], os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		panic(err)
	}
	http.HandleFunc("/messages", func(w http.ResponseWriter, r *http.Request) {
		payload, _ := io.ReadAll(r.Body)
		what := fmt.Sprintf("%s %s %s", r.Header.Get("Parti-Partition"), r.Header.Get("Parti-Epoch"), payload)
		fmt.Fprintln(ledger, "begin", what)
		if string(payload) == "hang" {
			time.Sleep(time.Hour)
		}
		time.Sleep(5 * time.Millisecond)
		fmt.Fprintln(ledger, "end", what)
		io.WriteString(w, os.Getenv("PARTI_MEMBER"))
	})
	panic(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
