// Package complete implements shell completion for the gofsdp command line.
//
// The shell scripts pass the line being edited back to the binary, so completions
// always match its version. With no candidates, the shell completes file names.
package complete

import (
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// Candidates returns the completions of the last word of line, which starts with
// the program name and ends at the cursor. keys are the keys that --set accepts.
func Candidates(root *kong.Node, keys []string, line string) []string {
	words := strings.Fields(line)
	if strings.HasSuffix(line, " ") {
		words = append(words, "")
	}
	if len(words) < 2 {
		return nil
	}
	current, previous := words[len(words)-1], words[len(words)-2]
	command := findCommand(root, words[1:len(words)-1])
	flags := visibleFlags(command)

	var all []string
	switch name, _, inline := strings.Cut(current, "="); {
	case inline && flags[name] != nil:
		for _, value := range values(flags[name].Value, keys) {
			all = append(all, name+"="+value)
		}
	case flags[previous] != nil && !flags[previous].IsBool():
		all = values(flags[previous].Value, keys)
	case strings.HasPrefix(current, "-"):
		for name := range flags {
			all = append(all, name)
		}
	default:
		for _, child := range command.Children {
			if !child.Hidden {
				all = append(all, child.Name)
			}
		}
		for _, arg := range command.Positional {
			all = append(all, values(arg, keys)...)
		}
	}
	slices.Sort(all)
	return slices.DeleteFunc(all, func(word string) bool { return !strings.HasPrefix(word, current) })
}

// findCommand returns the deepest subcommand that words name.
func findCommand(node *kong.Node, words []string) *kong.Node {
	for _, word := range words {
		if i := slices.IndexFunc(node.Children, func(n *kong.Node) bool { return n.Name == word }); i >= 0 {
			node = node.Children[i]
		}
	}
	return node
}

// visibleFlags returns a command's own and inherited flags, keyed by "--name".
func visibleFlags(command *kong.Node) map[string]*kong.Flag {
	if command.DefaultCmd != nil {
		command = command.DefaultCmd
	}
	flags := map[string]*kong.Flag{}
	for _, flag := range slices.Concat(command.AllFlags(true)...) {
		flags["--"+flag.Name] = flag
	}
	return flags
}

// values returns the known values of a flag or argument.
func values(v *kong.Value, keys []string) (all []string) {
	if v.Enum != "" {
		return v.EnumSlice()
	}
	if v.Name == "set" {
		for _, key := range keys {
			all = append(all, key+"=")
		}
	}
	return all
}

// Script returns the completion script for bash, zsh or fish.
func Script(shell string) string { return scripts[shell] }

var scripts = map[string]string{
	"bash": `_gofsdp() {
  local word
  COMPREPLY=()
  while IFS= read -r word; do
    COMPREPLY+=("${word#--*=}") # bash starts a new word after --flag=
  done < <("${1/#\~/$HOME}" completion bash --line="${COMP_LINE:0:COMP_POINT}" 2>/dev/null)
  if [[ ${COMPREPLY[0]-} == *= ]]; then compopt -o nospace 2>/dev/null || true; fi
}
complete -o default -F _gofsdp gofsdp
`,
	"zsh": `_gofsdp() {
  local -a found
  found=(${(f)"$(${~words[1]} completion zsh --line="${words[1,CURRENT]}" 2>/dev/null)"})
  if (( ! $#found )); then
    _files
  elif [[ $found[1] == *= ]]; then
    compadd -S '' -a found
  else
    compadd -a found
  fi
}
(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }
compdef _gofsdp gofsdp
`,
	"fish": `function __gofsdp_complete
  set -l program (commandline -opc)[1]
  set -g __gofsdp_found ($program completion fish --line=(commandline -cp) 2>/dev/null)
  set -q __gofsdp_found[1]
end
complete -c gofsdp -f -n __gofsdp_complete -a '$__gofsdp_found'
`,
}
