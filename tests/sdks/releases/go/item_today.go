package main

import "github.com/parti-dev/parti/sdk/go/parti"

type Item struct {
	parti.Extra
	Base
	Home struct {
		parti.Extra
		City string `json:"city"`
		Zip  string `json:"zip"`
	} `json:"home"`
	Note string `json:"note"`
}
