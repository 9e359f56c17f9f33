package parti_test

// State across deployments, and writes after a turn's end.

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type logLines struct {
	sync.Mutex
	text strings.Builder
}

func (l *logLines) Write(data []byte) (int, error) {
	l.Lock()
	defer l.Unlock()
	return l.text.Write(data)
}

func (l *logLines) String() string {
	l.Lock()
	defer l.Unlock()
	return l.text.String()
}

func captureLog(t *testing.T) *logLines {
	lines := new(logLines)
	log.SetOutput(lines)
	t.Cleanup(func() { log.SetOutput(os.Stderr) })
	return lines
}

// after runs one turn on a saved state, and returns the new state with sorted keys, or the answer.
func after[S any](kind *parti.Kind[S], saved string, change func(*S)) string {
	parti.NewTurn(kind, "change", func(t *parti.Turn[S], _ none) (none, error) {
		change(&t.State)
		return none{}, nil
	})
	body := strings.NewReader(line(1, "change", "[]", saved, 600_000))
	response := httptest.NewRecorder()
	hosted(kind).ServeHTTP(response, httptest.NewRequest("POST", "/parti/turns", body))
	var answer struct{ State any }
	if json.Unmarshal(response.Body.Bytes(), &answer) != nil || answer.State == nil {
		return response.Body.String()
	}
	sorted, _ := json.Marshal(answer.State)
	return string(sorted)
}

type (
	item  struct{ ID, N int }
	order struct {
		Items []item           `json:",omitempty"`
		ByKey map[string]*item `json:",omitempty"`
		Last  item             `json:",omitzero"`
	}
)

func TestUnknownFieldsStayWithTheirPartOfTheState(t *testing.T) {
	const a, b, plain = `{"ID":1,"N":0,"x":"a"}`, `{"ID":2,"N":0,"x":"b"}`, `{"ID":3,"N":0}`
	const list = `{"Items":[` + a + `,` + b + `]}`
	const waits = `"busy"`
	captureLog(t)
	for name, c := range map[string]struct {
		saved, want string
		change      func(*order)
	}{
		"nothing":         {list, list, func(*order) {}},
		"edit":            {list, waits, func(o *order) { o.Items[1].N = 7 }},
		"edit all":        {list, waits, func(o *order) { o.Items[0].N, o.Items[1].N = 7, 7 }},
		"remove":          {list, `[` + b + `]`, func(o *order) { o.Items = o.Items[1:] }},
		"reverse":         {list, `[` + b + `,` + a + `]`, func(o *order) { slices.Reverse(o.Items) }},
		"insert":          {list, `[` + plain + `,` + a + `,` + b + `]`, func(o *order) { o.Items = slices.Insert(o.Items, 0, item{ID: 3}) }},
		"clear":           {list, `{}`, func(o *order) { o.Items = nil }},
		"remove and edit": {list, waits, func(o *order) { o.Items = []item{{2, 7}} }},
		"swap and edit":   {list, waits, func(o *order) { o.Items = []item{{2, 7}, {1, 7}} }},
		"remove a twin":   {`{"Items":[` + a + `,{"ID":1,"N":0,"x":"b"}]}`, waits, func(o *order) { o.Items = o.Items[1:] }},
		"map": {`{"ByKey":{"a":` + a + `,"b":` + b + `}}`, `{"ByKey":{"b":{"ID":2,"N":7,"x":"b"}}}`, func(o *order) {
			delete(o.ByKey, "a")
			o.ByKey["b"].N = 7
		}},
		"assign":     {`{"Last":` + a + `}`, waits, func(o *order) { o.Last = item{ID: 1, N: 5} }},
		"assign all": {`{"Last":` + plain + `,"y":1}`, `{"Last":{"ID":5,"N":0},"y":1}`, func(o *order) { *o = order{Last: item{ID: 5}} }},
		"omitted":    {`{"Last":{"ID":0,"x":1}}`, `{"Last":{"ID":0,"N":0,"x":1}}`, func(*order) {}},
	} {
		t.Run(name, func(t *testing.T) { contains(t, after(parti.NewKind[order]("Gauge"), c.saved, c.change), c.want) })
	}
}

func TestANewNestedFieldGetsItsDefaultButADeletedKeyDoesNot(t *testing.T) {
	type terms struct {
		Days, Fee int
		Rebate    int `json:",omitempty"`
		Rates     map[string]int
	}
	type shop struct{ Terms *terms }
	kind := parti.NewKind[shop]("Gauge").WithDefaults(shop{&terms{1, 5, 0, map[string]int{"a": 1}}})
	got := after(kind, `{"Terms":{"Days":0,"Rates":{}}}`, func(*shop) {})
	equal(t, got, `{"Terms":{"Days":0,"Fee":5,"Rates":{}}}`)
	defer func() { contains(t, fmt.Sprint(recover()), "Gauge.Terms.Rebate has a default") }()
	parti.NewKind[shop]("Gauge").WithDefaults(shop{&terms{Rebate: 3}})
}

func TestAnUpgradeMustNotLoseADefaultOrADigitByUnmarshaling(t *testing.T) {
	type account struct {
		Limit, Points, Kept int
		Owner               any
		Lines               []item
	}
	logged := captureLog(t)
	upgraded := func(saved string) string {
		kind := parti.NewKind[account]("Gauge").WithDefaults(account{Limit: 5, Points: 5, Kept: 5})
		kind.WithVersion(2, func(saved json.RawMessage, _ int) (a account, err error) {
			a.Points = 10
			err = json.Unmarshal(saved, &a)
			return a, err
		})
		return after(kind, saved, func(*account) {})
	}
	contains(t, upgraded(`{"Kept":0}`), "busy", "Gauge.Limit would lose its default")
	contains(t, upgraded(`{"Limit":1,"Kept":0,"Owner":[9007199254740993]}`), "busy", "Gauge.Owner", "9007199254740993")
	got := upgraded(`{"Bought":1,"Limit":1,"Kept":0,"Owner":7,"Lines":[{"ID":1,"Paid":true}]}`)
	equal(t, got, `{"Kept":0,"Limit":1,"Lines":[{"ID":1,"N":0}],"Owner":7,"Points":10}`)
	contains(t, logged.String(), "declare field=Gauge.Lines[*].Paid")
}

func TestTheManifestListsTheFieldsOfEachStruct(t *testing.T) {
	type node struct {
		Items map[string][]*item `json:"items"`
		Next  *node
		At    time.Time
	}
	response := httptest.NewRecorder()
	hosted(parti.NewKind[node]("Gauge")).ServeHTTP(response, httptest.NewRequest("GET", "/parti/manifest", nil))
	contains(t, response.Body.String(), `"fields":{"":["items","Next","At"],"Next":["items","Next","At"],"items":["ID","N"]}`)
	contains(t, response.Body.String(), `"At":"0001-01-01T00:00:00Z"`, `"items":{"ID":0,"N":0}`, `"upgrades":false`)
}

func TestTheManifestListsDefaultsAndWhetherAVersionConverts(t *testing.T) {
	type gauge struct {
		Limit int
		Last  item
		Long  string
	}
	kind := parti.NewKind[gauge]("Gauge").WithDefaults(gauge{5, item{N: 2}, strings.Repeat("x", 300)})
	kind.WithVersion(2, func(json.RawMessage, int) (gauge, error) { return gauge{}, nil })
	response := httptest.NewRecorder()
	hosted(kind).ServeHTTP(response, httptest.NewRequest("GET", "/parti/manifest", nil))
	const defaults = `"defaults":{"":{"Last":{"ID":0,"N":2},"Limit":5},"Last":{"ID":0,"N":2}}`
	contains(t, response.Body.String(), defaults, `"upgrades":true`)
}

func TestASavedFieldThatIsNotReadIsLoggedOnce(t *testing.T) {
	logged := captureLog(t)
	for range 2 {
		after(parti.NewKind[order]("Gauge"), `{"Bought":1,"Items":[{"ID":1,"Price":2}]}`, func(*order) {})
	}
	contains(t, logged.String(), "field=Gauge.Bought", "field=Gauge.Items[*].Price")
	equal(t, strings.Count(logged.String(), "does not read"), 2)
}

func TestAWriteAfterTheEndOfATurnIsLogged(t *testing.T) {
	if testing.Short() {
		t.Skip("the write is a data race, which -race reports")
	}
	logged := captureLog(t)
	var state *order
	after(parti.NewKind[order]("Gauge"), "null", func(o *order) { state = o })
	state.Last.N++
	for tries := 0; tries < 1000 && !strings.Contains(logged.String(), "field=Last"); tries++ {
		time.Sleep(10 * time.Millisecond)
	}
	contains(t, fmt.Sprint(logged), "after its turn had ended", "method=Gauge.change key=a", "field=Last")
}

func TestAStateThatIsTooLargeNamesItsLargestField(t *testing.T) {
	type letter struct{ Title, Text, Footer string }
	got := after(parti.NewKind[letter]("Gauge"), "null", func(l *letter) { l.Text = strings.Repeat("x", 1<<20) })
	if !strings.Contains(got, `its largest field is \"Text\", with 1048578 bytes`) {
		t.Fatalf("%.300s", got)
	}
}
