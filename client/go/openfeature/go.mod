module pennon/openfeature

go 1.22

require (
	github.com/open-feature/go-sdk v1.14.1
	pennon v0.0.0
)

require (
	github.com/go-logr/logr v1.4.2 // indirect
	golang.org/x/exp v0.0.0-20240506185415-9bf2ced13842 // indirect
)

replace pennon => ../
