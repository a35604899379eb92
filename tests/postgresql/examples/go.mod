module fenced

go 1.24

require tenure.dev/sdk/go v0.0.0

replace tenure.dev/sdk/go => ../../../sdk/go
