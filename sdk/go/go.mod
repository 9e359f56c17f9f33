module github.com/parti-dev/parti/sdk/go

go 1.27.0
