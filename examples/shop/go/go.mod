module shop

go 1.24

require github.com/parti-dev/parti/sdk/go v0.0.0

replace github.com/parti-dev/parti/sdk/go => ../../../sdk/go
