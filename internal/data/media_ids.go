package data

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// This file finds an unread column of image ids, as 1000 is for train_images/1000.jpg.

const digits = "0123456789"

// imageIndex has the paths of the images in a folder and in its subfolders.
type imageIndex struct {
	byStem   map[string]string
	byNumber map[string]string // that ends the stem, without leading zeros, as in COCO_train2014_000000000009
}

func newImageIndex(root string) imageIndex {
	index := imageIndex{map[string]string{}, map[string]string{}}
	for _, folder := range append([]string{""}, subfolders(root)...) {
		entries, _ := os.ReadDir(filepath.Join(root, folder)) // the search is optional
		for _, e := range entries {
			if !pixels.HasExtension(e.Name()) {
				continue
			}
			stem, path := fileStem(e.Name()), filepath.Join(folder, e.Name())
			index.byStem[stem] = path
			if number := stem[len(strings.TrimRight(stem, digits)):]; number != "" {
				index.byNumber[strings.TrimLeft(number, "0")] = path
			}
		}
	}
	return index
}

// find returns the image of a cell, or "". Any folder of photos has numbers, so those need a column such as image_id.
func (x imageIndex) find(c chat.Column) string {
	id := c.Value.String()
	path, name := x.byStem[id], chat.NameWords(c.Name)
	switch namesImage := slices.ContainsFunc(name, chat.IsImage); {
	case path == "" && id != "" && namesImage:
		return x.byNumber[strings.TrimLeft(id, "0")]
	case strings.Trim(id, digits) == "" && !namesImage && !slices.ContainsFunc(name, isFileWord):
		return ""
	}
	return path
}

// isImageID reports whether a cell has a value under a name such as image_id or imgId.
func isImageID(c chat.Column) bool {
	name := chat.NameWords(c.Name)
	return len(name) == 2 && chat.IsImage(name[0]) && name[1] == "id" && !chat.IsEmpty(c.Value)
}

func isFileWord(word string) bool {
	return slices.Contains([]string{"id", "file", "filename", "name", "photo", "picture", "frame"}, word)
}

// findImageIDs returns an unread column in which nearly all of a file's first rows have the ids of various images, and one of those.
func (x *decoder) findImageIDs(f *file, a *columnAudit, index imageIndex) (column, image string) {
	if len(index.byStem) == 0 && !a.readsImages {
		return "", ""
	}
	in, err := f.contents().Open()
	if err != nil {
		return "", ""
	}
	defer in.Close()
	options := x.probe(in).allColumns()
	options.IgnoresVectors = true
	var names []string
	n, found := 0, map[string][]string{}
	for row := range x.probed.read(f, in, options) {
		for _, cell := range chat.AppendColumns(nil, row) {
			path := index.find(cell)
			if path == "" && a.readsImages && isImageID(cell) { // the images may be anywhere
				path = "images/" + cell.Value.String() + ".jpg"
			}
			if path != "" && !a.read(cell.Name) {
				name := strings.Clone(cell.Name)
				if found[name] = append(found[name], path); len(found[name]) == 1 {
					names = append(names, name)
				}
			}
		}
		if n++; n == probedImageRows {
			break
		}
	}
	for _, name := range names {
		paths := found[name]
		if 10*len(paths) >= 9*n && len(slices.Compact(slices.Sorted(slices.Values(paths)))) >= minImageIDs {
			return name, paths[0]
		}
	}
	return "", ""
}

// minImageIDs keeps a column of ratings from 1 to 5 from matching a README's figures.
const minImageIDs = 10
