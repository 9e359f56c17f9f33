package subjects

import (
	"fmt"
	"net/url"
	"strings"
	"unicode/utf8"
)

// Keys and tokens correspond one to one, by the same encoding as in parti/nats/_subjects.py.

// tokenOf returns the key as a token, percent-encoded only if a subject cannot hold it.
func tokenOf(key string) string {
	if !isToken(key) || keyOf(key) != key {
		return escaped(key)
	}
	return key
}

// keyOf decodes a token that is the encoding of a different key; `50%` and `%41` are not.
func keyOf(token string) string {
	for rest := token; strings.Contains(rest, "%"); {
		plain, err := url.PathUnescape(rest)
		if err != nil || escaped(plain) != rest {
			break
		}
		if !isToken(plain) {
			key, _ := url.PathUnescape(token) // it has succeeded in the first round
			return key
		}
		rest = plain
	}
	return token
}

func isForbidden(r rune) bool { return r <= ' ' || strings.ContainsRune("\x7f.*>", r) }

func isToken(text string) bool {
	return text != "" && utf8.ValidString(text) && !strings.ContainsFunc(text, isForbidden)
}

func areTokens(text string) bool {
	for token := range strings.SplitSeq(text, ".") {
		if !isToken(token) {
			return false
		}
	}
	return true
}

func escaped(text string) string {
	var token strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if r == '%' || isForbidden(r) || r == utf8.RuneError && size == 1 {
			fmt.Fprintf(&token, "%%%02X", text[0])
		} else {
			token.WriteString(text[:size])
		}
		text = text[size:]
	}
	return token.String()
}
