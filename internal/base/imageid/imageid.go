// Package imageid tells the tokens of images from those of text.
package imageid

// Is reports whether a token belongs to an image. Those have the ids from the model's vocabulary size up.
func Is(id int32, vocab int) bool { return int(id) >= vocab }
