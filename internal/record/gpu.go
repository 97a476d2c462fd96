package record

// GPUs lists a node's GPUs and NVIDIA libraries. Names and versions are recorded as the driver and the libraries
// report them, so that runs can be compared.
type GPUs struct {
	Devices []GPU         `json:"devices"` // in the order in which ranks take them
	Driver  LibraryFile   `json:"driver"`  // its release, such as "535.161.08"
	CUDA    Value[string] `json:"cuda"`    // that the driver offers
	BLASLt  LibraryFile   `json:"cublas_lt"`
	BLAS    LibraryFile   `json:"cublas"`
	NCCL    LibraryFile   `json:"nccl"`
}

// GPU describes one device.
type GPU struct {
	Name       string `json:"name"`
	UUID       string `json:"uuid"`
	PCI        string `json:"pci"`
	Capability string `json:"compute_capability"`
	SMs        int    `json:"sms"`
	Memory     int64  `json:"memory_bytes"`
}

// LibraryFile is a loaded library: its path, with symbolic links resolved, and the version that it reports.
type LibraryFile struct {
	Path    Value[string] `json:"path"`
	Version Value[string] `json:"version"`
}
