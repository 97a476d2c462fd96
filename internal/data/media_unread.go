package data

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

// This file is the part of the check of the outcome that finds rows which are used without their media. It goes by
// the content of the files that a column names, so it also finds those that the probes for readable media pass over.

// unreadMedia is a column that refers to images or videos.
type unreadMedia struct {
	column  string
	isVideo bool
	root    string // the folder at which their paths start, if that is not the configured one
	example string // the path of an image, if the column has only ids
	nested  string // a path that is inside the column's turns or text
	cause   error  // why they cannot be read, if that is known
}

// reportUnreadMedia stops at the first file whose rows were read without any media although a column has some.
// It returns that column, or "". reported are the columns that other checks have named.
func (r columnReport) reportUnreadMedia(reported []string) string {
	indexes := map[string]imageIndex{} // by folder
	for i := range r.files[:min(len(r.files), maxProbedRows)] {
		f := &r.files[i]
		a := r.audits[f.path]
		if a == nil || a.hasImages || a.hasVideos || a.read != nil && a.rows == 0 { // the rows have failed
			continue
		}
		m := r.findUnreadMedia(f, a, reported)
		if m.column == "" && a.read != nil && len(reported) == 0 {
			dir := r.imageRoot(f).Dir
			if _, ok := indexes[dir]; !ok {
				indexes[dir] = newImageIndex(dir)
			}
			m.column, m.example = r.findImageIDs(f, a, indexes[dir])
		}
		if m.column == "" {
			continue
		}
		log := r.gate(AllowUnusedData)
		if r.settings.MinKept == 0 {
			log = r.log
		}
		log("warning: %s", m.describe(f, a.readsImages))
		return m.column
	}
	return ""
}

func (m unreadMedia) describe(f *file, readsImages bool) string {
	kind := "images"
	if m.isVideo {
		kind = "videos"
	}
	problem := fmt.Sprintf("%s is read without the %s in its column %.80q", f.name, kind, m.column)
	remedies := []string{fmt.Sprintf("to use them, set data.%s.column to %.80q", kind, m.column)}
	if m.cause != nil {
		problem += fmt.Sprintf(", which cannot be read (%v)", m.cause)
	}
	if m.nested != "" {
		problem += fmt.Sprintf(", such as %.80q", m.nested)
		remedies[0] = fmt.Sprintf("to use them, give each user message their paths in a field %q", kind)
	} else if m.root != "" {
		remedies[0] += fmt.Sprintf(" and data.images.root to %q", m.root)
	} else if m.example != "" {
		remedies[0] = fmt.Sprintf("to use them, replace the ids with paths such as %q, and set data.images.column to %.80q", m.example, m.column)
	} else if errors.Is(m.cause, imageref.ErrVideoURL) {
		remedies[0] = fmt.Sprintf("to use them, replace the links with the files' paths, and set data.videos.column to %.80q", m.column)
	}
	if !readsImages {
		remedies[0] += ", with a model that reads " + kind
	}
	if m.isVideo {
		remedies = append(remedies, "to leave them out, --set data.videos.column="+noVideoColumn)
	}
	return problem + text.Remedies(remedies...)
}

// findUnreadMedia examines the first rows of a file. It ignores the errors that reading the file reports.
func (x *decoder) findUnreadMedia(f *file, a *columnAudit, skipped []string) unreadMedia {
	in, err := f.contents().Open()
	if err != nil {
		return unreadMedia{}
	}
	defer in.Close()
	p, root := x.probe(in), x.imageRoot(f)
	options := p.allColumns()
	options.IgnoresVectors = true
	findsVideos := x.settings.Videos.Column != noVideoColumn
	n, links, linked := 0, 0, ""
	nested, first := 0, unreadMedia{}
	absent := absentMedia{}
	for row := range x.probed.read(f, in, options) {
		p.Cells = chat.AppendColumns(p.Cells[:0], row)
		for _, column := range imageref.Candidates(p.Cells, "") {
			sources, _ := p.columnImages(column)
			if len(sources) == 0 || slices.Contains(skipped, column) || !mayBePath(sources[0].Name, n < thoroughRows) {
				continue
			}
			name := sources[0].Name
			m, ok := sniffMedia(root, name)
			if !ok && n < thoroughRows && a.read != nil && !a.read(column) && !originName.MatchString(column) {
				m, ok = sniffSubfolders(root, name)
			}
			if ok && (findsVideos || !m.isVideo) {
				m.column = strings.Clone(column)
				return m
			}
			// A link is harmless as a part of the example, and beside plain text.
			if findsVideos && isVideoLink(column, name) && a.read != nil && !a.read(column) {
				links, linked = links+1, cmp.Or(linked, strings.Clone(column))
			}
		}
		if m := findNestedMedia(root, p.Cells, skipped); m.column != "" && a.read != nil && (findsVideos || !m.isVideo) {
			nested, first = nested+1, cmp.Or(first, m)
		}
		if a.readsImages && a.read != nil {
			absent.add(p.Cells, a.read, skipped)
		}
		if n++; n == probedImageRows {
			break
		}
	}
	if nested > 0 && 10*nested >= n { // a few chats may mention a file
		return first
	}
	if m := absent.inMostOf(n); m.column != "" && (findsVideos || !m.isVideo) {
		return m
	}
	if 10*links < n || linked == "" { // a few of many kinds of links
		return unreadMedia{}
	}
	return unreadMedia{column: linked, isVideo: true, cause: imageref.ErrVideoURL}
}

// absentMedia has, by column, the distinct paths of images or videos in the rows. An upload or a download lacks
// those files, because nothing reads them, so only their names can show what the rows are about.
type absentMedia map[string]*absentColumn

type absentColumn struct {
	first unreadMedia
	rows  int
	paths map[string]bool
}

var errAbsentMedia = errors.New("they are not beside the rows; a cluster gets only the files that a setting or a tag refers to")

func isMediaPath(name string) bool {
	return (pixels.HasExtension(name) || videofile.HasExtension(name)) && !strings.ContainsAny(name, " \n:")
}

// add counts the unread columns of a row, and the members of its turns.
func (all absentMedia) add(cells chat.Columns, isRead func(string) bool, skipped []string) {
	for _, c := range cells {
		isNested := columns.Parse(c.Value).Get("0").IsObject()
		if isRead(c.Name) && !isNested || slices.Contains(skipped, c.Name) || originName.MatchString(c.Name) || c.Value.IsObject() {
			continue
		}
		texts := columns.Texts(c.Value)
		if isNested {
			texts = sideTexts(c.Value)
		}
		i := slices.IndexFunc(texts, isMediaPath)
		if i < 0 {
			continue
		}
		name, path := strings.Clone(c.Name), strings.Clone(texts[i])
		if all[name] == nil {
			m := unreadMedia{column: name, isVideo: videofile.HasExtension(path), cause: errAbsentMedia}
			if isNested {
				m.nested = path
			}
			all[name] = &absentColumn{first: m, paths: map[string]bool{}}
		}
		all[name].rows++
		all[name].paths[path] = true
	}
}

// sideTexts returns the texts in a list of objects, except the contents and the calls of messages.
func sideTexts(list gjson.Result) (texts []string) {
	for _, item := range columns.Parse(list).ForEach {
		for key, value := range item.ForEach {
			if !slices.Contains([]string{"content", "value", "text", "tool_calls", "function_call"}, key.Str) {
				texts = append(texts, columns.Texts(value)...)
			}
		}
	}
	return texts
}

// inMostOf returns a column that names various files in nearly all of n rows.
func (all absentMedia) inMostOf(n int) unreadMedia {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if c := all[name]; 10*c.rows >= 9*n && len(c.paths) >= minImageIDs {
			return c.first
		}
	}
	return unreadMedia{}
}

// findNestedMedia returns the first file of media that a row names in a list of objects, such as its turns, or in an HTML element.
func findNestedMedia(root imageref.Root, cells chat.Columns, skipped []string) unreadMedia {
	for _, c := range cells {
		hasObjects := columns.Parse(c.Value).Get("0").IsObject()
		if slices.Contains(skipped, c.Name) || !hasObjects && !strings.Contains(c.Value.Str, "<img ") {
			continue
		}
		for _, name := range columns.Texts(c.Value) {
			if strings.Contains(name, "<img ") {
				if match := imageref.HTMLImage.FindStringSubmatch(name); match != nil {
					name = match[1]
				}
			}
			if !mayBePath(name, false) {
				continue
			}
			if m, ok := sniffMedia(root, name); ok {
				m.column, m.nested = strings.Clone(c.Name), strings.Clone(name)
				return m
			}
		}
	}
	return unreadMedia{}
}

// mayBePath reports whether a value is worth a look at the disk. Unless thorough, it needs an extension or a scheme.
func mayBePath(value string, thorough bool) bool {
	extension := filepath.Ext(value)
	return len(value) <= maxPathBytes && !strings.Contains(value, "\n") &&
		(thorough || strings.Contains(value, "://") || len(extension) > 2 && len(extension) <= len(".jpeg") && !strings.Contains(extension, " "))
}

// sniffMedia reports whether name is a file with an image or a video, or a Git LFS pointer to one.
func sniffMedia(root imageref.Root, name string) (m unreadMedia, ok bool) {
	path, err := root.Resolve(root.Strip(imageref.Source{Name: name}).Name)
	if err != nil || !isRegularFile(path) {
		return m, false
	}
	namesVideo := videofile.HasExtension(name) || slices.Contains(videofile.AmbiguousExtensions, strings.ToLower(filepath.Ext(name)))
	switch {
	case pixels.IsImageFile(path), pixels.HasExtension(name) && isLFSPointer(path):
		return unreadMedia{cause: root.Check(imageref.Source{Name: name})}, true
	case videofile.IsVideoFile(path), namesVideo && isLFSPointer(path):
		return unreadMedia{isVideo: true, cause: videofile.CheckFormat(path)}, true
	}
	return m, false
}

// sniffSubfolders is sniffMedia in the folders of root, for a name such as 7.png whose file is images/7.png.
func sniffSubfolders(root imageref.Root, name string) (m unreadMedia, ok bool) {
	if !pixels.HasExtension(name) && !videofile.HasExtension(name) {
		return m, false
	}
	for _, folder := range subfolders(root.Dir) {
		below := root
		below.Dir = filepath.Join(root.Dir, folder)
		if m, ok = sniffMedia(below, name); ok {
			m.root = below.Dir
			break
		}
	}
	return m, ok
}

// subfolders returns the names of the first visible folders in dir.
func subfolders(dir string) (names []string) {
	const maxFolders = 40
	entries, _ := os.ReadDir(dir) // the search is optional
	for _, e := range entries {
		if e.IsDir() && !strings.HasPrefix(e.Name(), ".") && len(names) < maxFolders {
			names = append(names, e.Name())
		}
	}
	return names
}

// IsMediaFile reports whether a file is an image or a video, by its extension or else its content.
func IsMediaFile(path string) bool {
	return pixels.HasExtension(path) || videofile.HasExtension(path) ||
		isRegularFile(path) && (pixels.IsImageFile(path) || videofile.IsVideoFile(path))
}

func isRegularFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

func isLFSPointer(path string) bool {
	in, err := rows.Source{Path: path}.Open()
	if err != nil {
		return false
	}
	defer in.Close()
	return in.IsLFSPointer()
}

// videoSites have links that show no extension.
var videoSites = strings.Fields("youtube.com youtu.be vimeo.com bilibili.com tiktok.com dailymotion.com")

func isVideoLink(column, value string) bool {
	link, err := url.Parse(value)
	if err != nil || link.Host == "" {
		return false
	}
	isSite := func(site string) bool { return strings.HasSuffix("."+link.Hostname(), "."+site) }
	return chat.IsVideo(column) || videofile.HasExtension(link.Path) || slices.ContainsFunc(videoSites, isSite)
}

// mayNameImage reports whether a value in a column with an image's name could be a picture, unlike that of docker_image.
func mayNameImage(column, value string) bool {
	words := chat.NameWords(column)
	isPlainName := len(words) > 0 && chat.IsImage(words[0]) && !strings.Contains(value, ":") // it may lack its extension
	return isPlainName || pixels.HasExtension(value) || pixels.IsDataURL(value) || value == rows.Binary || strings.Contains(value, "://")
}
