package parti

// This file has the headers of messages and calls.

import (
	"maps"
	"net/http"
	"strings"
)

// WithHeaders adds headers to a call. The method gets them with their names in lower case.
func WithHeaders(headers map[string]string) CallOption {
	return func(c *call) {
		for name, value := range headers {
			c.headers = with(c.headers, lowerASCII(name), value)
		}
	}
}

// Headers returns the headers of the call. A tell has the trace headers of the turn that sent it.
func (in *invocation) Headers() map[string]string {
	headers := map[string]string{}
	maps.Copy(headers, in.line.Headers)
	return headers
}

// lowerASCII changes a header's name as HTTP does.
func lowerASCII(name string) string {
	return strings.Map(func(letter rune) rune {
		if 'A' <= letter && letter <= 'Z' {
			return letter + 'a' - 'A'
		}
		return letter
	}, name)
}

// withTrace returns own with the headers of W3C Trace Context from outer, unless it has a trace.
func withTrace(own, outer map[string]string) map[string]string {
	if own["traceparent"] != "" {
		return own
	}
	for name, value := range outer {
		if name = lowerASCII(name); isTrace(name) {
			if _, given := own[name]; !given {
				own = with(own, name, value)
			}
		}
	}
	return own
}

// isTrace reports whether a name in lower case is that of a header of W3C Trace Context.
func isTrace(name string) bool {
	return name == "traceparent" || name == "tracestate" || name == "baggage"
}

// httpHeader returns the HTTP headers that carry the headers of a message or call.
func httpHeader(headers map[string]string) http.Header {
	header := http.Header{}
	for name, value := range headers {
		header.Add("Parti-H-"+escape(name), escape(value))
	}
	return header
}
