module tenure.dev/sdk/go

go 1.24
