package data

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

// This file finds the directories whose text files are not the data, but its captions or its notes.

// fileStem returns a file's name without its directory and its extension.
func fileStem(path string) string { return strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)) }

// choseText reports whether the user has asked for plain text.
func (s Settings) choseText() bool { return s.Format == FormatText || s.Rows == columns.TextRows }

// maxCaptionBytes bounds the mean size of text files that describe others.
const maxCaptionBytes = 512

// checkTextsWithoutMedia stops at text files that seem to be the captions or labels of the other files that w has found.
func (s Settings) checkTextsWithoutMedia(dir string, texts []file, w *walker, log func(string, ...any)) error {
	media, noun := w.images, "image"
	if videos := w.videos(); len(videos) > len(media) {
		media, noun = videos, "video"
	}
	plain := slices.DeleteFunc(slices.Clone(texts), func(f file) bool { return filepath.Ext(f.path) != ".txt" })
	areCaptions := func(of []string) bool {
		stems := map[string]bool{}
		for _, p := range of {
			stems[fileStem(p)] = true
		}
		paired := slices.DeleteFunc(slices.Clone(plain), func(f file) bool { return !stems[fileStem(f.path)] })
		return 2*len(paired) > len(texts)
	}
	remedy := "to train on them, list them in a metadata.jsonl with the columns file_name and text, and name that file"
	switch {
	case len(plain) > 0 && (len(media) >= len(texts) || areCaptions(media)):
	case totalSize(plain) <= maxCaptionBytes*int64(len(plain)) && areCaptions(w.others): // a longer text was extracted from its file
		media, noun, remedy = w.others, "other file", "convert those to images or text, and list each with its caption in a table"
	default:
		return nil
	}
	problem := fmt.Sprintf("%s has %s, which its text files are read without", dir, text.Count(len(media), noun))
	hasRows := slices.ContainsFunc(texts, func(f file) bool { return !matchesAny(textPatterns, filepath.Base(f.path)) })
	if hasRows || len(media) <= toleratedRows || !s.checksFiles() || s.choseText() {
		log("warning: %s; %s", problem, remedy)
		return nil
	}
	return Refusal(AllowUnusedData, problem+text.Remedies(remedy, "to train on the text alone, set data.include to '*.txt'"))
}

// checkOnlyNotes stops if all that can be read of a directory is a README, a few scripts or short Markdown notes,
// beside far larger files of any other kind. Images do not count beside Markdown, which they may illustrate.
func (s Settings) checkOnlyNotes(dir string, w *walker) error {
	if len(w.files) == 0 || len(w.files) > maxNotes || totalSize(w.files) > maxNoteBytes || !s.checksFiles() || s.choseText() {
		return nil
	}
	paths := slices.Concat(w.others, w.images)
	for _, f := range w.files {
		switch {
		case isCard(filepath.Base(f.path)), isScript(f.path):
		case filepath.Ext(f.path) == ".md":
			paths = w.others
		default:
			return nil
		}
	}
	var unread []file
	for _, p := range paths {
		if size, isKnown := w.sizes[p]; isKnown {
			unread = append(unread, file{name: p, size: size})
		} else if info, err := os.Stat(p); err == nil && info.Mode().IsRegular() {
			unread = append(unread, file{name: p, size: info.Size()})
		}
	}
	if totalSize(unread) <= noteDiscount*totalSize(w.files) {
		return nil
	}
	problem := fmt.Sprintf("of %s, only notes and scripts would be read, %s, but not %s", dir, describeFiles(w.files), describeFiles(unread))
	return Refusal(AllowUnusedData, problem+text.Remedies("name the files to read, and convert those in other formats to JSONL",
		"list images or videos in a metadata.jsonl with the columns file_name and text"))
}

// checkCopiedTexts applies both checks to a download or an upload of dir that has none of its media, which they need to see.
func (s Settings) checkCopiedTexts(dir string, files []FolderFile) error {
	w := walker{sizes: map[string]int64{}}
	for _, f := range files {
		w.sizes[f.Path] = f.Size
		switch isImage := pixels.HasExtension(f.Path); {
		case len(s.Include) > 0, f.Copied && (isImage || videofile.HasExtension(f.Path)):
			return nil
		case isImage:
			w.images = append(w.images, f.Path)
		case f.Copied:
			w.files = append(w.files, file{name: f.Path, path: f.Path, size: f.Size})
		default:
			w.others = append(w.others, f.Path)
		}
	}
	texts := slices.DeleteFunc(slices.Clone(w.files), func(f file) bool { return isBookkeeping(f.path) })
	return cmp.Or(s.checkTextsWithoutMedia(dir, texts, &w, func(string, ...any) {}), s.checkOnlyNotes(dir, &w))
}
