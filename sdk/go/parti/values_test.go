package parti_test

// Values come back equal, or are refused by name.

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	box[T any] struct{ Value T }
	Visit      struct {
		time.Time
		Guest string
	}
	token     string
	colour    int // can be written, but not read
	set       map[int]bool
	cents     struct{ amount int }
	unwritten struct{}
)

func (token) MarshalJSON() ([]byte, error)     { return []byte(`"***"`), nil }
func (colour) MarshalText() ([]byte, error)    { return []byte("red"), nil }
func (unwritten) MarshalJSON() ([]byte, error) { return nil, errors.New("closed") }
func (c cents) MarshalJSON() ([]byte, error)   { return json.Marshal(c.amount) }
func (c *cents) UnmarshalJSON(b []byte) error  { return json.Unmarshal(b, &c.amount) }
func (s set) MarshalJSON() ([]byte, error)     { return json.Marshal(slices.Collect(maps.Keys(s))) }
func (s *set) UnmarshalJSON(data []byte) error {
	var items []int
	err := json.Unmarshal(data, &items)
	*s = set{}
	for _, item := range items {
		(*s)[item] = true
	}
	return err
}

// journeys returns how a value arrives as state, argument and result: printed, or as an error.
func journeys[T any](t *testing.T, value T) (arrived [3]string) {
	kind := parti.NewKind[box[T]]("Box")
	put := parti.NewTurn(kind, "put", func(t *parti.Turn[box[T]], _ none) (none, error) {
		t.State.Value = value
		return none{}, nil
	})
	get := parti.NewShared(kind, "get", func(s *parti.Shared[box[T]], _ none) (string, error) {
		return fmt.Sprint(s.State.Value), nil
	})
	take := parti.NewShared(kind, "take", func(_ *parti.Shared[box[T]], b box[T]) (string, error) {
		return fmt.Sprint(b.Value), nil
	})
	give := parti.NewShared(kind, "give", func(*parti.Shared[box[T]], none) (box[T], error) {
		return box[T]{value}, nil
	})
	text := func(value any, err error) string {
		if err != nil {
			return err.Error()
		}
		return fmt.Sprint(value)
	}
	ctx, sandbox := t.Context(), parti.NewSandbox(kind)
	_, err := put.Call(ctx, sandbox, "a", none{})
	arrived[0] = text(of(get.Call(ctx, sandbox, "a", none{})).ok(t), err)
	arrived[1] = text(take.Call(ctx, sandbox, "a", box[T]{value}))
	result, err := give.Call(ctx, sandbox, "a", none{})
	arrived[2] = text(result.Value, err)
	return arrived
}

func arrives[T any](t *testing.T, value T) {
	t.Helper()
	want := fmt.Sprint(value)
	equal(t, journeys(t, value), [3]string{want, want, want})
}

func refused[T any](t *testing.T, value T, words string) {
	t.Helper()
	for index, got := range journeys(t, value) {
		contains(t, got, []string{"state", "args[0]", "result"}[index]+".Value"+words)
	}
}

func TestTypesThatEncodeAllTheirDataArrive(t *testing.T) {
	arrives(t, time.Now().Round(0))
	arrives(t, time.Date(2030, 1, 1, 0, 0, 0, 1, time.FixedZone("", 19800)))
	arrives(t, Visit{Time: time.Unix(5, 0).UTC()})
	arrives(t, struct{ time.Time }{time.Unix(5, 0).UTC()})
	arrives(t, new(big.Int).Lsh(big.NewInt(1), 200))
	arrives(t, big.NewRat(1, 3))
	arrives(t, big.NewFloat(1.5))
	arrives(t, net.IP{127, 0, 0, 1})
	arrives(t, map[netip.Addr]cents{netip.IPv6Loopback(): {5}})
	arrives(t, json.RawMessage(`{"b":1,"a":[1e999]}`))
	arrives(t, set{1: true, 2: true, 3: true, 4: true, 5: true, 6: true, 7: true, 8: true, 9: true})
	arrives(t, []float64{1e18, -1 << 62, 1e300})
}

func TestTypesThatEncodeLessThanTheirDataAreRefusedByName(t *testing.T) {
	refused(t, []Visit{{time.Unix(5, 0).UTC(), "ann"}}, "[0].Guest would come back")
	refused(t, map[string]token{"a": "t-17"}, `["a"] would come back`)
	refused(t, new(big.Float).SetPrec(200).Quo(big.NewFloat(1), big.NewFloat(3)), " would come back")
	refused(t, new(*int), " is a pointer to an empty value")
	refused(t, []unwritten{{}}, "[0] cannot be written as JSON")
	refused(t, time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC), " cannot be written as JSON")
}

func TestWhatCannotBeReadAgainIsNeverSaved(t *testing.T) {
	contains(t, journeys(t, struct{ colour }{})[0], failed, "cannot be read again", ".Value")
	got := journeys(t, []colour{1})
	contains(t, got[0], failed, "state.Value[0] cannot be read again")
	contains(t, got[1], "executed: NO", "args[0].Value[0] cannot be read again")
	contains(t, got[2], "INVALID_ARGUMENT", "Value") // the caller's error: another type could read it
}

func TestATimeZoneIsRefusedUnlessTheReceiverChoosesItsType(t *testing.T) {
	got := journeys(t, time.Date(2027, 3, 27, 9, 0, 0, 0, of(time.LoadLocation("Europe/Berlin")).ok(t)))
	contains(t, got[0], "state.Value is a time in the zone Europe/Berlin")
	contains(t, got[1], "args[0].Value is a time in the zone Europe/Berlin")
	contains(t, got[2], "2027-03-27 09:00:00 +0100")
}

func TestAnInterfaceInAnArgumentHoldsOnlyWhatKeepsItsContent(t *testing.T) {
	equal(t, journeys[any](t, map[string]any{"n": 1, "tags": []string{"a"}})[1], "map[n:1 tags:[a]]")
	for _, value := range []any{time.Unix(1, 0), []byte{1}, box[int]{1}, map[int]int{1: 1}, 1<<53 + 1} {
		contains(t, journeys(t, value)[1], "executed: NO", "args[0].Value is")
	}
	contains(t, journeys[any](t, []token{"t-17"})[2], "result.Value[0] would come back")
}

func TestATellThatItsMethodWouldRefuseFailsTheTurn(t *testing.T) {
	kind := parti.NewKind[State]("Teller")
	take := parti.NewTurn(kind, "take", func(turn, parti.Args) (none, error) { return none{}, nil })
	tell := parti.NewTurn(kind, "tell", func(t turn, _ none) (none, error) {
		take.Tell(t, "a", parti.Args{1<<53 + 1})
		return none{}, nil
	})
	of(tell.Call(t.Context(), parti.NewSandbox(kind), "a", none{})).fails(t, failed, "args[0] is 9007199254740993")
}

func TestAResultThatDoesNotFitTheCallersTypeIsAnError(t *testing.T) {
	kind := parti.NewKind[State]("Echo")
	parti.NewShared(kind, "echo", func(_ shared, value json.RawMessage) (json.RawMessage, error) { return value, nil })
	echo := parti.Remote[json.RawMessage, box[[2]int]]("Echo", "echo")
	for text, words := range map[string]string{`{"Value":[1,null]}`: "result.Value[1] is null", `{"Value":[1]}`: "result.Value is [1]"} {
		of(echo.Call(t.Context(), parti.NewSandbox(kind), "a", []byte(text))).fails(t, words)
	}
}

func TestLargeFloatsHaveAnExponentAndIntegersDoNot(t *testing.T) {
	const value = `{"Big":4000000000000000000,"Ratio":1e18,"Text":"1000000000000000000"}`
	answer := post(line(1, "keep", "["+value+"]", "null", 600_000))
	equal(t, strings.Count(answer, strings.Replace(value[:len(value)-1], "1e18", "1e+18", 1)), 2)
}
