package worker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// An item is the key itemPrefix + "SET/NAME". The same key below declaredPrefix marks an item of a
// PartiCluster's spec.
const (
	itemPrefix     = "parti/items/"
	declaredPrefix = "parti/declared-items/"
)

// ItemSpec is an item as it is added and listed.
type ItemSpec struct {
	Name string
	// Weight is the item's share in placement, from 1 to 1,000,000. In Add, 0 means 1.
	Weight int
	// Data is JSON, or nil for none.
	Data json.RawMessage
}

// ItemSet is a set of named items. A change returns once the cluster has stored it, and the item's
// owner acts on it shortly afterwards.
type ItemSet struct {
	name  string
	store store
}

// Items returns the set with this name, which need not exist yet.
func (c *Client) Items(set string) *ItemSet { return &ItemSet{set, store{pb.NewKVClient(c.conn)}} }

// Add adds items, or replaces their weight and data. All are validated first, and then written in
// batches of 128. After an error, repeating the call is safe.
func (s *ItemSet) Add(ctx context.Context, items ...ItemSpec) error {
	actions := map[string]*pb.KvAction{}
	for _, item := range items {
		value, err := item.encode()
		if err != nil {
			return invalid(err)
		}
		actions[item.Name] = &pb.KvAction{Action: &pb.KvAction_Put{Put: &pb.KvPair{Key: s.key(item.Name), Value: value}}}
	}
	return s.write(ctx, actions)
}

// Remove removes items, in batches like Add. A name that is not in the set is ignored.
func (s *ItemSet) Remove(ctx context.Context, names ...string) error {
	actions := map[string]*pb.KvAction{}
	for _, name := range names {
		actions[name] = &pb.KvAction{Action: &pb.KvAction_Delete{Delete: s.key(name)}}
	}
	return s.write(ctx, actions)
}

// List returns all items, sorted by name. Pages are read separately, not as a snapshot.
func (s *ItemSet) List(ctx context.Context) (items []ItemSpec, _ error) {
	if err := checkSet(s.name); err != nil {
		return nil, invalid(err)
	}
	_, err := s.store.scan(ctx, &pb.KvRangeRequest{Prefix: s.key("")}, func(name string, value []byte) {
		items = append(items, decodeItem(name, value))
	})
	if err != nil {
		return nil, err
	}
	return items, nil
}

func (s *ItemSet) key(name string) []byte { return []byte(itemPrefix + s.name + "/" + name) }

func (s *ItemSet) write(ctx context.Context, byName map[string]*pb.KvAction) error {
	if err := checkSet(s.name); err != nil {
		return invalid(err)
	}
	var actions []*pb.KvAction
	for name, action := range byName {
		if err := checkItemName(name); err != nil {
			return invalid(err)
		}
		actions = append(actions, action)
	}
	declared := ""
	marks := &pb.KvRangeRequest{Prefix: []byte(declaredPrefix + s.name + "/"), KeysOnly: true}
	if _, err := s.store.scan(ctx, marks, func(name string, _ []byte) {
		if byName[name] != nil {
			declared = name
		}
	}); err != nil {
		return notExecuted(fromStatus(err).reason(), "nothing was written: %w", fromStatus(err).cause)
	}
	if declared != "" {
		return notExecuted(pb.Reason_REASON_CONFLICT,
			"the item %s/%s is declared in spec.items of the PartiCluster: change it there", s.name, declared)
	}
	return s.store.write(ctx, slices.Collect(slices.Chunk(actions, itemsPerBatch)))
}

var setName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

func checkSet(name string) error {
	if !setName.MatchString(name) {
		return fmt.Errorf("%q is not a valid item set name: use 1 to 63 ASCII letters, digits, '.', '_' and '-', "+
			"beginning with a letter or digit", name)
	}
	return nil
}

func checkItemName(name string) error {
	isBlank := func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' }
	switch {
	case name == "" || len(name) > itemNameBytesMax:
		return fmt.Errorf("the name of an item must have 1 to %d bytes, not %d", itemNameBytesMax, len(name))
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("the name %q is not printable UTF-8", name)
	case name != strings.TrimFunc(name, isBlank):
		return fmt.Errorf("the name %q begins or ends with white space", name)
	}
	return nil
}

// encode returns the stored value, which has only the fields that differ from their defaults.
func (item ItemSpec) encode() ([]byte, error) {
	var fields []string
	if item.Weight < 0 || item.Weight > itemWeightMax {
		return nil, fmt.Errorf("the weight of %q must be 1 to %d: %d", item.Name, itemWeightMax, item.Weight)
	}
	if item.Weight > 1 {
		fields = append(fields, fmt.Sprintf(`"weight":%d`, item.Weight))
	}
	if len(item.Data) > 0 {
		var data bytes.Buffer
		if json.Compact(&data, item.Data) != nil || !utf8.Valid(item.Data) {
			return nil, fmt.Errorf("the data of %q is not JSON in UTF-8: %.40q", item.Name, item.Data)
		}
		if isTooDeep(data.Bytes()) {
			return nil, fmt.Errorf("the data of %q is nested too deeply, the limit is %d levels: "+
				"flatten it, or refer to its parts by ids", item.Name, itemLevelsMax)
		}
		fields = append(fields, `"data":`+data.String())
	}
	value := "{" + strings.Join(fields, ",") + "}"
	if len(value) > itemValueBytesMax {
		return nil, fmt.Errorf("the data of %q takes %d bytes, the limit is %d", item.Name, len(value), itemValueBytesMax)
	}
	return []byte(value), nil
}

// isTooDeep reports whether valid JSON has more than itemLevelsMax levels of arrays and objects.
func isTooDeep(data []byte) bool {
	if bytes.Count(data, []byte("["))+bytes.Count(data, []byte("{")) <= itemLevelsMax {
		return false
	}
	tokens := json.NewDecoder(bytes.NewReader(data))
	tokens.UseNumber() // a number beyond float64 would end the search
	for depth := 0; depth <= itemLevelsMax; {
		switch token, err := tokens.Token(); {
		case err != nil:
			return false
		case token == json.Delim('[') || token == json.Delim('{'):
			depth++
		case token == json.Delim(']') || token == json.Delim('}'):
			depth--
		}
	}
	return true
}

// decodeItem decodes a stored item. Any client can write the key, so invalid fields get defaults.
func decodeItem(name string, value []byte) ItemSpec {
	var fields map[string]json.RawMessage
	var weight int
	_ = json.Unmarshal(value, &fields)
	if json.Unmarshal(fields["weight"], &weight) != nil || weight < 0 || weight > itemWeightMax {
		weight = 0
	}
	item := ItemSpec{Name: name, Weight: cmp.Or(weight, 1)}
	var data bytes.Buffer
	if json.Compact(&data, fields["data"]) == nil && data.String() != "null" {
		item.Data = data.Bytes()
	}
	return item
}
