package parti_test

// The HTTP server, as the entity host uses it.

import (
	"bufio"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/parti-dev/parti/sdk/go/parti"
)

func line(n int, method, args, state string, timeoutMs int) string {
	const format = `{"n":%d,"kind":"Gauge","method":%q,"key":"a","args":%s,"state":%s,"version":1,"timeout_ms":%d}`
	return fmt.Sprintf(format+"\n", n, method, args, state, timeoutMs)
}

func post(body string, header ...string) string {
	request, response := httptest.NewRequest("POST", "/parti/turns", strings.NewReader(body)), httptest.NewRecorder()
	if len(header) > 0 {
		request.Header.Set(header[0], header[1])
	}
	parti.Handler(gauge).ServeHTTP(response, request)
	return fmt.Sprint(response.Code, " ", response.Body)
}

func TestASlowLineDelaysNoOther(t *testing.T) {
	server := httptest.NewServer(parti.Handler(gauge))
	defer server.Close() // waits until the hang-up has ended the request
	body := line(1, "spell", `["."]`, "null", 600_000) + line(2, "add", "[1]", "null", 600_000)
	response := of(http.Post(server.URL+"/parti/turns", "", strings.NewReader(body))).ok(t)
	defer response.Body.Close()
	contains(t, of(bufio.NewReader(response.Body).ReadString('\n')).ok(t), `{"n":2,"ok":1,`)
}

func TestTheContextEndsAtTheTimeout(t *testing.T) {
	contains(t, post(line(1, "spell", `["."]`, "null", 1)), `"failed"`, "deadline")
}

func TestStateFromAnotherLanguageIsKeptOrRefusedByName(t *testing.T) {
	for state, words := range map[string][]string{
		`{"count": 1, "new": [1e999]}`:                 {`"ok":2`, `"new":[1e999]`},
		`{"kept":{"When":"2030-01-01T00:00:00.000Z"}}`: {`"ok":1`},
		`{"kept":{"new":0}}`:                           {`"busy"`, `new`},
		`{"kept":{"text":"a"}}`:                        {`"busy"`, `state.kept.text`},
		`{"Count":1}`:                                  {`"busy"`, `state.Count`},
		`{"count":null}`:                               {`"busy"`, `state.count is null`},
		`{"kept":{"Ratio":9007199254740993}}`:          {`"busy"`, `state.kept.Ratio`},
		`{"count":"many"}`:                             {`"failed"`, `count`},
	} {
		contains(t, post(line(1, "add", "[1]", state, 600_000)), words...)
	}
	contains(t, post(line(1, "counts", "[]", `{"count":3,"kept":{"new":0}}`, 600_000)), `"ok":3`)
}

func TestWrongRequestsRunNothing(t *testing.T) {
	valid := line(1, "add", "[1]", "null", 600_000)
	contains(t, post(valid, "Parti-Manifest", "other"), "409 ")
	contains(t, post(valid, "Origin", "http://a"), "403 ")
	contains(t, post("{"), "400 ")
}
