// Package subjects maps keys to the NATS subjects of their partitions, as parti's Python SDK and
// arloliu/parti do. Package consumer has the readers for these subjects.
package subjects

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/zeebo/xxh3"
)

const (
	partitionToken = "{partition}"
	keyToken       = "{key}"
	partitionsMax  = 65536
)

var (
	partitionID = regexp.MustCompile(`\{\{ *\.PartitionID *\}\}`)
	doubled     = regexp.MustCompile(`\{\{ *(\w+) *\}\}`)
	literalKey  = regexp.MustCompile(`\{\{ *key *\}\}`)
)

// Template is a subject with placeholders. It is safe for concurrent use.
type Template struct {
	text               string
	tokens             []string
	partitionAt, keyAt int // keyAt is -1 without a key
	literal            bool
	partitions         int
	seed               uint64
}

// New parses a subject such as "events.{{key}}.{{partition}}". The key is optional. {{key}} is the
// key as written, and {key} percent-encodes one that no token can hold. A key's partition is its
// xxh3 hash with the seed, usually 0, modulo the number of partitions.
func New(text string, partitions int, seed uint64) (*Template, error) {
	if partitions < 1 || partitions > partitionsMax {
		return nil, fmt.Errorf("the number of partitions must be between 1 and %d, not %d", partitionsMax, partitions)
	}
	tokens := strings.Split(withPlainPlaceholders(strings.TrimSpace(text)), ".")
	t := &Template{
		text: text, tokens: tokens, literal: literalKey.MatchString(text), partitions: partitions, seed: seed,
		partitionAt: slices.Index(tokens, partitionToken), keyAt: slices.Index(tokens, keyToken),
	}
	for i, token := range tokens {
		isWildcard := token == "*" || token == ">" && i == len(tokens)-1
		isWord := isToken(token) && !strings.Contains(token, "{")
		if !isWildcard && !isWord && i != t.partitionAt && i != t.keyAt {
			return nil, fmt.Errorf("invalid subject %q: %q is not a word, *, or the only %s or %s", text, token, keyToken, partitionToken)
		}
	}
	if t.partitionAt < 0 {
		return nil, fmt.Errorf("%q needs %s, which only a prepared stream could add", text, partitionToken)
	}
	return t, nil
}

// Partitions returns the number of partitions.
func (t *Template) Partitions() int { return t.partitions }

// Partition returns the partition of a key.
func (t *Template) Partition(key string) int {
	return int(xxh3.HashStringSeed(key, t.seed) % uint64(t.partitions))
}

// Subject returns the subject for a key. Pass it to JetStream's Publish for an acknowledgement.
func (t *Template) Subject(key string) (string, error) {
	token := key
	switch {
	case key == "":
		return "", errors.New("the key is empty")
	case slices.Contains(t.tokens, "*") || slices.Contains(t.tokens, ">"):
		return "", fmt.Errorf("%s has wildcards that a key does not fill", t.text)
	case !t.literal:
		token = tokenOf(key)
	case !isToken(key) && !(t.keyIsRest() && areTokens(key)):
		return "", fmt.Errorf("the key %q does not fit into the subject %s: change the key, or write %s for "+
			"publishers and readers, which percent-encodes it", key, t.text, keyToken)
	}
	return t.filled(t.Partition(key), token), nil
}

// Publish sends a message to its key's partition over core NATS. Nothing confirms that it arrives.
func (t *Template) Publish(conn *nats.Conn, key string, data []byte) error {
	subject, err := t.Subject(key)
	if err != nil {
		return err
	}
	return conn.Publish(subject, data)
}

// Key returns the key in a subject of this template, or "" if it has none.
func (t *Template) Key(subject string) string {
	tokens := strings.SplitN(subject, ".", len(t.tokens))
	switch {
	case t.keyAt < 0 || t.keyAt >= len(tokens):
		return ""
	case t.literal:
		return tokens[t.keyAt]
	}
	return keyOf(tokens[t.keyAt])
}

// Filter returns the wildcard subject of a partition.
func (t *Template) Filter(partition int) string {
	if t.keyIsRest() {
		return t.filled(partition, ">")
	}
	return t.OneTokenFilter(partition)
}

// OneTokenFilter returns the filter that arloliu/parti uses, which misses keys with dots.
func (t *Template) OneTokenFilter(partition int) string { return t.filled(partition, "*") }

// Numbered returns a name with the number of a partition in place of {{partition}}.
func Numbered(name string, partition int) string {
	return strings.ReplaceAll(withPlainPlaceholders(name), partitionToken, strconv.Itoa(partition))
}

// keyIsRest reports whether the key ends the subject, so that it may have dots.
func (t *Template) keyIsRest() bool { return t.keyAt == len(t.tokens)-1 }

func (t *Template) filled(partition int, key string) string {
	tokens := slices.Clone(t.tokens)
	tokens[t.partitionAt] = strconv.Itoa(partition)
	if t.keyAt >= 0 {
		tokens[t.keyAt] = key
	}
	return strings.Join(tokens, ".")
}

func withPlainPlaceholders(text string) string {
	return doubled.ReplaceAllString(partitionID.ReplaceAllLiteralString(text, partitionToken), "{$1}")
}
