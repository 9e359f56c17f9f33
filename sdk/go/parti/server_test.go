package parti_test

// The HTTP server, as the entity host uses it.

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

const hostSecret = "secret-of-the-tests"

// hosted returns a handler for which every request is the entity host's.
func hosted(kinds ...parti.AnyKind) http.Handler {
	handler := parti.Handler(kinds...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("Parti-Host-Secret", hostSecret)
		handler.ServeHTTP(w, r)
	})
}

func line(n int, method, args, state string, timeoutMs int) string {
	const format = `{"n":%d,"kind":"Gauge","method":%q,"key":"a","args":%s,"state":%s,"version":1,"timeout_ms":%d}`
	return fmt.Sprintf(format+"\n", n, method, args, state, timeoutMs)
}

func post(body string, header ...string) string {
	request, response := httptest.NewRequest("POST", "/parti/turns", strings.NewReader(body)), httptest.NewRecorder()
	if len(header) > 0 {
		request.Header.Set(header[0], header[1])
	}
	hosted(gauge).ServeHTTP(response, request)
	return fmt.Sprint(response.Code, " ", response.Body)
}

func TestASlowLineDelaysNoOther(t *testing.T) {
	server := httptest.NewServer(hosted(gauge))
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
		`{"kept":{"new":0}}`:                           {`"ok":1`, `"new":0`},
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

func TestTheBuiltInTurnOfAConversionOnlyUpgradesTheState(t *testing.T) {
	type distance struct{ Metres int }
	upgrade := func(saved json.RawMessage, _ int) (distance, error) {
		var old struct{ Km int }
		err := json.Unmarshal(saved, &old)
		return distance{old.Km * 1000}, err
	}
	handler, response := hosted(parti.NewKind[distance]("Gauge").WithVersion(2, upgrade)), httptest.NewRecorder()
	body := strings.NewReader(line(1, "|convert", "[]", `{"Km":2}`, 600_000))
	handler.ServeHTTP(response, httptest.NewRequest("GET", "/parti/manifest", nil))
	handler.ServeHTTP(response, httptest.NewRequest("POST", "/parti/turns", body))
	contains(t, response.Body.String(), `"converts":true`, `"state":{"Metres":2000}`)
}

func TestAMountedHandlerAcceptsOnlyTheHostsSecret(t *testing.T) {
	for own, warning := range map[string]string{hostSecret: "update the host", "": "is not set"} {
		t.Setenv("PARTI_HOST_SECRET", own)
		logged, handler := captureLog(t), parti.Handler(gauge)
		for _, given := range []string{"", hostSecret[1:], hostSecret + "x", strings.ToUpper(hostSecret), hostSecret} {
			for method, path := range map[string]string{"GET": "/parti/manifest", "POST": "/parti/turns"} {
				request := httptest.NewRequest(method, path, strings.NewReader(line(1, "add", "[1]", "null", 600_000)))
				request.Header.Set("Parti-Host-Secret", given)
				response := httptest.NewRecorder()
				handler.ServeHTTP(response, request)
				isHost := own != "" && given == own
				equal(t, response.Code, map[bool]int{true: 200, false: 403}[isHost])
				equal(t, strings.HasPrefix(response.Body.String(), "{"), isHost)
			}
		}
		equal(t, strings.Count(logged.String(), warning), 1)
	}
}

func TestWrongRequestsRunNothing(t *testing.T) {
	valid := line(1, "add", "[1]", "null", 600_000)
	contains(t, post(valid, "Parti-Manifest", "other"), "409 ")
	contains(t, post(valid, "Origin", "http://a"), "403 ")
	contains(t, post("{"), "400 ")
}

func TestTheLogOfAFailedMethodHasItsKeyAndCallID(t *testing.T) {
	logged := captureLog(t)
	post(strings.Replace(line(1, "fail", `["error"]`, "null", 600_000), "{", `{"call_id":"order-7",`, 1))
	contains(t, logged.String(), "method=Gauge.fail key=a call_id=order-7 error=broken")
}

func TestATurnThatReturnsEarlyAtItsTimeoutSavesNothing(t *testing.T) {
	kind := parti.NewKind[State]("Gauge")
	parti.NewTurn(kind, "half", func(t turn, _ none) (none, error) {
		<-t.Context().Done()
		return none{}, nil
	})
	request, response := httptest.NewRequest("POST", "/parti/turns", strings.NewReader(line(1, "half", "[]", "null", 1))), httptest.NewRecorder()
	hosted(kind).ServeHTTP(response, request)
	contains(t, response.Body.String(), `"failed"`, "deadline")
}

// freePort sets PORT. It returns the address, and a function that waits until it is open or closed.
func freePort(t *testing.T) (net.Addr, func(bool)) {
	listener := of(net.Listen("tcp", "127.0.0.1:0")).ok(t)
	address := listener.Addr().(*net.TCPAddr)
	_ = listener.Close()
	t.Setenv("PORT", fmt.Sprint(address.Port))
	return address, func(want bool) {
		for range 3000 {
			connection, err := net.Dial("tcp", address.String())
			if err == nil {
				_ = connection.Close()
			}
			if want == (err == nil) {
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func TestAShutdownWaitsForARunningTurn(t *testing.T) {
	address, waitUntilListening := freePort(t)
	ctx, stop := context.WithCancel(t.Context())
	kind, served := parti.NewKind[State]("Gauge"), make(chan error, 1)
	parti.NewTurn(kind, "stop", func(t turn, _ none) (int, error) {
		stop()
		waitUntilListening(false)
		return len(served), t.Context().Err()
	})
	go func() { served <- parti.ServeContext(ctx, kind) }()
	waitUntilListening(true)
	body := strings.NewReader(line(1, "stop", "[]", "null", 600_000))
	response := of(http.Post("http://"+address.String()+"/parti/turns", "", body)).ok(t)
	defer response.Body.Close()
	contains(t, of(bufio.NewReader(response.Body).ReadString('\n')).ok(t), `{"n":1,"ok":0,`)
	equal(t, <-served, nil)
}

func TestAGoroutineOfASharedMethodCanCallAfterAShutdown(t *testing.T) {
	sidecar := httptest.NewServer(answer("7"))
	defer sidecar.Close()
	t.Setenv("PARTI_URL", sidecar.URL)
	address, waitUntilListening := freePort(t)
	ctx, stop := context.WithCancel(t.Context())
	kind, served, called := parti.NewKind[State]("Gauge"), make(chan error, 1), make(chan error, 1)
	parti.NewShared(kind, "stop", func(s shared, _ none) (int, error) {
		go func() {
			stop()
			<-served
			called <- of(add.Call(context.WithoutCancel(s.Context()), s, "b", 1, parti.WithID("late"))).err
		}()
		return 0, nil
	})
	go func() { served <- parti.ServeContext(ctx, kind) }()
	waitUntilListening(true)
	body := strings.NewReader(line(1, "stop", "[]", "null", 600_000))
	_ = of(http.Post("http://"+address.String()+"/parti/turns", "", body)).ok(t).Body.Close()
	equal(t, <-called, nil)
}
