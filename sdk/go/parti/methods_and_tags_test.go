package parti_test

// The methods, tags and keys that encoding/json shares with encoding/json/v2 lose no data either.

import (
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	maskedStream string
	maskedText   string
	upperOnRead  string
	streamed     struct{ amount int }
	hexKey       int
)

func (maskedStream) MarshalJSONTo(to *jsontext.Encoder) error {
	return to.WriteToken(jsontext.String("***"))
}

func (maskedText) AppendText(to []byte) ([]byte, error) { return append(to, "***"...), nil }

func (u *upperOnRead) UnmarshalJSONFrom(from *jsontext.Decoder) error {
	read, err := from.ReadToken()
	*u = upperOnRead(strings.ToUpper(read.String()))
	return err
}

func (s streamed) MarshalJSONTo(to *jsontext.Encoder) error {
	return jsonv2.MarshalEncode(to, s.amount)
}

func (s *streamed) UnmarshalJSONFrom(from *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(from, &s.amount)
}

func (k hexKey) AppendText(to []byte) ([]byte, error) {
	return strconv.AppendInt(to, int64(k), 16), nil
}

func (k *hexKey) UnmarshalText(text []byte) error {
	number, err := strconv.ParseInt(string(text), 16, 0)
	*k = hexKey(number)
	return err
}

func TestEveryMethodThatEncodesOrDecodesIsReadBack(t *testing.T) {
	arrives(t, []streamed{{5}})
	arrives(t, map[hexKey]int{255: 1})
	refused(t, maskedStream("t-17"), " would come back")
	refused(t, maskedText("t-17"), " would come back")
	refused(t, upperOnRead("ann"), " would come back")
}

func TestAMapWhoseKeysAreNeitherTextNorIntegersIsRefused(t *testing.T) {
	refused(t, map[float64]box[int]{1.5: {1}}, " cannot be written as JSON")
	refused(t, map[any]int{"a": 1}, " cannot be written as JSON")
}

func TestTheTagOptionEmbedIsRefusedAtTheStart(t *testing.T) {
	type state struct {
		Name string
		Rest map[string]string `json:",embed"` // its key "Name" would replace the field
	}
	defer func() { contains(t, fmt.Sprint(recover()), "state.Rest", "embed") }()
	parti.NewKind[state]("Box")
}
