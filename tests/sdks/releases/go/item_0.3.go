package main

type Item struct {
	Base
	Home struct {
		City string `json:"city"`
	} `json:"home"`
}
