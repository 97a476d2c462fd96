// Package native holds the C kernels of package cpu, which includes the headers and calls the functions.
//
// Go compiles a package's C files again whenever one of its Go files or imports changes, and once more for its
// tests. These files take over a minute, so this package must have no tests and import nothing of the project.
package native
