package inputs

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

var (
	jinjaCode = lazyregexp.New(`(?s)\{\{.*?\}\}|\{%.*?%\}|\{#.*?#\}`) // which decodes its own escapes
	command   = lazyregexp.New(`\\(\\|[A-Za-z]+)`)

	fileName = lazyregexp.New(`^[\pL\pN_./~-]+\.(txt|md|jinja|j2|prompt)$`)

	latexCommands = strings.Fields("nabla ne neg neq newcommand newline ngeq ni nleq nmid noindent nonumber not notin nu")
)

// CheckEscapes logs a warning for each template and system prompt of cfg that has a \n or \t, or looks like a file's name.
// Flags and unquoted YAML keep the backslash, so the model would be trained on it. It returns an error if that file exists.
func CheckEscapes(cfg config.Config, log func(string, ...any)) error {
	var errs []error
	template := func(key, value string) {
		errs = append(errs, CheckTextEscapes(key, jinjaCode.ReplaceAllString(value, " "), log))
	}
	section := func(prefix, system string, t rowdecode.Template) {
		errs = append(errs, CheckTextEscapes(prefix+"system", system, log))
		template(prefix+"template.text", t.Text)
		template(prefix+"template.prompt", t.Prompt)
		template(prefix+"template.completion", t.Completion)
		template(prefix+"template.chosen", t.Chosen)
		template(prefix+"template.rejected", t.Rejected)
	}
	errs = append(errs, CheckTextEscapes("data.instruction", cfg.Data.Instruction, log))
	section("data.", cfg.Data.System, cfg.Data.Template)
	for i, s := range cfg.Data.Sources {
		t := s.Template
		own := rowdecode.Template{Text: t.Text, Prompt: t.Prompt, Completion: t.Completion, Chosen: t.Chosen, Rejected: t.Rejected}
		section(fmt.Sprintf("data.sources.%d.", i), *cmp.Or(s.System, new("")), own)
	}
	template("train.task.prompt", cfg.Train.Task.Prompt)
	template("train.task.answer", cfg.Train.Task.Answer)
	return errors.Join(errs...)
}

// CheckTextEscapes is CheckEscapes for the plain text of a config key, or of a flag such as --system.
func CheckTextEscapes(name, text string, log func(string, ...any)) error {
	if fileName.MatchString(text) {
		flag := "--set " + name + "="
		if strings.HasPrefix(name, "-") {
			flag = name + " "
		}
		advice := fmt.Sprintf(`%s: the text %q is used as typed, and no file is read; for the file's content, write %s"$(cat %[2]s)"`, name, text, flag)
		if _, err := os.Stat(text); err == nil {
			return exit.User(errors.New(advice + "; for the text itself, rename the file"))
		}
		log("warning: %s", advice)
	}
	for _, match := range command.FindAllStringSubmatch(text, -1) {
		word, meaning := match[1], "a line break"
		if word[0] == 't' && (len(word) == 1 || word[1] < 'a') { // unlike \text and \times
			meaning = "a tab"
		} else if word[0] != 'n' || slices.Contains(latexCommands, word) {
			continue
		}
		example := fmt.Sprintf(`--set $'%s=one\%ctwo' in bash or zsh, or "one\%[2]ctwo" in double quotes in YAML`, name, word[0])
		if strings.HasPrefix(name, "-") {
			example = fmt.Sprintf(`%s $'one\%ctwo' in bash or zsh`, name, word[0])
		}
		log(`warning: %s: \%c is used as typed, a backslash and the letter %[2]c; for %s, write %s`, name, word[0], meaning, example)
		break
	}
	return nil
}
