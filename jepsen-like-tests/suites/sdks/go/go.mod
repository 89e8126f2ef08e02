module app

go 1.22

require pennon v0.0.0

replace pennon => ../../packages/pennon-go
