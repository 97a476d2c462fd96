package pydeps

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// DataFiles returns the existing files, other than code, whose paths the string literals of sources spell out. A path starts at
// dir or at its source's folder, and may be in parts, as in HERE / "tables" / "prices.json". The results are relative to dir.
// A wildcard or a field of an f-string matches any text, if the path has a folder or the source uses __file__.
func DataFiles(dir string, specs, sources []string) (files []string) {
	codes := make([]string, len(sources))
	for i, name := range sources {
		content, _ := os.ReadFile(Resolve(dir, name)) // reward.CheckSource reports a missing file
		codes[i] = string(content)
	}
	for i, name := range sources {
		users := strings.Join(slices.Concat(specs, codes[:i], codes[i+1:]), "\n")
		for _, path := range literalPaths(withoutScript(codes[i], users)) {
			candidates := []string{filepath.Join(filepath.Dir(name), path), filepath.Clean(path)}
			if pattern := formatField.ReplaceAllString(path, "*"); strings.Contains(pattern, "*") {
				candidates = matchingFiles(dir, filepath.Dir(name), pattern, strings.Contains(codes[i], "__file__"))
			}
			for _, file := range candidates {
				info, err := os.Stat(Resolve(dir, file))
				if err == nil && info.Mode().IsRegular() && filepath.IsLocal(file) && !slices.Contains(files, file) {
					files = append(files, file)
				}
			}
		}
	}
	return files
}

// matchingFiles returns the matches of pattern in folder and in dir, relative to dir. A pattern that names no
// folder may be meant for any, such as a sandbox, so it counts only beside a source that locates itself.
func matchingFiles(dir, folder, pattern string, usesOwnFolder bool) (files []string) {
	var starts []string
	if first, _, hasFolder := strings.Cut(pattern, "/"); hasFolder && !strings.Contains(first, "*") {
		starts = []string{folder, "."}
	} else if usesOwnFolder && !hasFolder {
		starts = []string{folder}
	}
	for _, start := range starts {
		matches, _ := fs.Glob(os.DirFS(filepath.Clean(dir)), filepath.Join(start, pattern)) // a malformed pattern matches nothing
		files = append(files, matches...)
	}
	return files
}

var (
	formatField = lazyregexp.New(`\{[^{}]*\}`)
	// pathJoin matches the code between two parts of a path.
	pathJoin = lazyregexp.New(`^(?:[/,]\s*f?|\)\.r?glob\(f?)$`)
	// topLevelBlock matches a line without indentation, and the indented, closing and empty lines after it.
	topLevelBlock = lazyregexp.New(`(?m)^\S.*(?:\n(?:[ \t\r)].*|$))*`)
	functionName  = lazyregexp.New(`^def (\w+)`)
	identifier    = lazyregexp.New(`\w+`)
)

// withoutScript removes what runs only if source is a script, as when it also writes the rows: its __main__ block, and the
// functions that only such code names. users is the other text that may name its functions.
func withoutScript(source, users string) string {
	blocks := topLevelBlock.FindAllString(source, -1)
	script := ""
	names := func(code, name string) bool { return slices.Contains(identifier.FindAllString(code, -1), name) }
	for i := 0; i < len(blocks); i++ {
		isScript := strings.HasPrefix(blocks[i], "if __name__ ==")
		if def := functionName.FindStringSubmatch(blocks[i]); def != nil && names(script, def[1]) {
			isScript = !names(strings.Join(slices.Concat(blocks[:i], blocks[i+1:], []string{users}), "\n"), def[1])
		}
		if isScript {
			script += "\n" + blocks[i]
			blocks = slices.Delete(blocks, i, i+1)
			i = -1
		}
	}
	return strings.Join(blocks, "\n")
}

// literalPaths returns the string literals that have an extension, alone and after those that a slash, a comma or glob joins to them.
func literalPaths(source string) (paths []string) {
	const maxParts = 4
	var parts []string
	end := 0
	for _, at := range commentOrString.FindAllStringIndex(source, -1) {
		if !pathJoin.MatchString(strings.TrimSpace(source[end:at[0]])) {
			parts = nil
		}
		end = at[1]
		if source[at[0]] == '#' {
			continue
		}
		literal := strings.Trim(source[at[0]:at[1]], `"'`)
		parts = append(parts[max(len(parts)+1-maxParts, 0):], literal)
		if extension := filepath.Ext(literal); len(extension) < 2 || extension == ".py" || extension == filepath.Base(literal) {
			continue
		}
		starts := len(parts)
		if starts > 1 && strings.ContainsAny(literal, "*{") {
			starts-- // without its folder, a pattern would match other files
		}
		for i := range starts {
			paths = append(paths, filepath.Join(parts[i:]...))
		}
	}
	return paths
}
