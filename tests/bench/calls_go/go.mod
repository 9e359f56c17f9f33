module calls_go

go 1.26.0
