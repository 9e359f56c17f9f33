module gateway_go

go 1.26.0
