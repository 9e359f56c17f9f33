module shop

go 1.27.0

require github.com/parti-dev/parti/sdk/go v0.0.0

replace github.com/parti-dev/parti/sdk/go => ../../../sdk/go
