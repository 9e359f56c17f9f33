package main

import "fmt"
import "net/http"
import "os"
import "sync"

func main() {
	var mutex sync.Mutex
	visits := map[string]int{}
	http.HandleFunc("/messages", func(w http.ResponseWriter, r *http.Request) {
		epoch, user := r.Header.Get("Parti-Epoch"), r.Header.Get("Parti-Key")
		mutex.Lock()
		defer mutex.Unlock()
		visits[epoch+" "+user]++ // under another epoch the count restarts
		fmt.Fprintf(w, "visit %d of %s", visits[epoch+" "+user], user)
	})
	panic(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
