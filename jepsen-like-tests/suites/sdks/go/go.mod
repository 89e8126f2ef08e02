module app

go 1.25.0

require (
	github.com/open-feature/go-sdk v1.17.2
	pennon v0.0.0
	pennon/openfeature v0.0.0
)

require (
	github.com/go-logr/logr v1.4.3 // indirect
	go.uber.org/mock v0.6.0 // indirect
)

replace pennon => ../../packages/pennon-go

replace pennon/openfeature => ../../packages/pennon-go/openfeature
