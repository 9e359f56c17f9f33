package parti

// This file writes large floats with an exponent. encoding/json writes those below 1e21 as rounded
// integers, which Python would read as other numbers and TypeScript would refuse.

import (
	"math"
	"reflect"
	"regexp"
	"strconv"
)

const (
	exactIntegerMax = 1<<53 - 1 // of a float64
	largeDigitsMin  = 16
)

var textOrNumber = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|-?[0-9][-+.eE0-9]*`)

// withExponents returns the JSON of v with an exponent in each large float.
func withExponents(v reflect.Value, data []byte) []byte {
	if !hasManyDigits(data) {
		return data
	}
	surplus := map[string]int{} // for each literal: how many floats have it, less how often it occurs
	var count func(reflect.Value) *lossError
	count = func(v reflect.Value) *lossError {
		if shapeOf(v.Type()).encodesItself(v) {
			return nil
		}
		if v.CanFloat() && math.Abs(v.Float()) > exactIntegerMax {
			surplus[strconv.FormatFloat(v.Float(), 'f', -1, v.Type().Bits())]++
		}
		return eachPart(v, count)
	}
	if _ = count(v); len(surplus) == 0 {
		return data
	}
	for _, token := range textOrNumber.FindAll(data, -1) {
		if _, isFloat := surplus[string(token)]; isFloat {
			surplus[string(token)]--
		}
	}
	return textOrNumber.ReplaceAllFunc(data, func(token []byte) []byte {
		if left, isFloat := surplus[string(token)]; !isFloat || left != 0 { // an integer may have the same digits
			return token
		}
		number, _ := strconv.ParseFloat(string(token), 64)
		return strconv.AppendFloat(nil, number, 'e', -1, 64)
	})
}

func hasManyDigits(data []byte) bool {
	run := 0
	for _, c := range data {
		if run++; c < '0' || c > '9' {
			run = 0
		} else if run == largeDigitsMin {
			return true
		}
	}
	return false
}
