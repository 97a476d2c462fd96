#ifndef GOFSDP_NVML_FORWARD_H
#define GOFSDP_NVML_FORWARD_H

// Loads the library for the life of the process and forwards the NVML functions to it. It returns an error
// message, or NULL on success.
const char *gofsdp_nvml_open(const char *file);

#endif
