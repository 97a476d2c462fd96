// Package rules tests repository conventions: allowed imports, package comments,
// file length, and the links and examples in the documentation. It reads the
// source as text, so it covers every build tag.
package rules
