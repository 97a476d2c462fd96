package record

// Deployment is how the latest launcher of a run was started and what it requested.
// The attempts show what it obtained.
type Deployment struct {
	// Scheduler is "local", "ray", or "manual" for any other placer.
	Scheduler string  `json:"scheduler"`
	Requested Request `json:"requested"`
	Image     Image   `json:"image"` // of the launcher
	// ManifestDigest identifies the RayJob as it was rendered. It covers the configuration.
	ManifestDigest Value[string] `json:"manifest_digest"`
	Ray            Value[Ray]    `json:"ray"`
}

// Request is the configured size and hardware of a run.
type Request struct {
	Nodes   int    `json:"nodes"`
	Ranks   int    `json:"ranks"`
	Device  string `json:"device"`  // scaling.device
	Network string `json:"network"` // scaling.nccl.require
}

// Image is a container image.
type Image struct {
	Reference Value[string] `json:"reference"`
	Digest    Value[string] `json:"digest"`
}

// Ray describes the launcher's Ray job.
type Ray struct {
	Version Value[string] `json:"version"`
	JobID   string        `json:"job_id"`
	// RuntimeEnv is what the job added to the image, under keys such as "working_dir",
	// "pip" and "env_vars.NAME". A value that might be a secret is "REDACTED".
	RuntimeEnv map[string]string `json:"runtime_env"`
}

// Software is a node's software and settings. [GPUs] has the driver and CUDA libraries.
type Software struct {
	Image        Image         `json:"image"`
	BinaryDigest Value[string] `json:"binary_digest"`
	// Libraries holds the versions of "efa-installer", "libfabric" and "aws-ofi-nccl".
	Libraries map[string]Value[string] `json:"libraries"`
	// Settings holds the NCCL_*, FI_* and related variables of the node's first rank,
	// including those from nccl.conf.
	Settings map[string]string `json:"settings"`
}
