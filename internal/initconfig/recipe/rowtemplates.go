package recipe

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// This file writes data.template for rows that no layout reads as the trainer does.

var identifier = lazyregexp.New(`^[A-Za-z][A-Za-z0-9_]*$`)

var reservedNames = strings.Fields("row turns loop true false none True False None and or not in is if else range dict namespace content")

// cell returns the Jinja expression for a column.
func cell(column string) string {
	if identifier.MatchString(column) && !slices.Contains(reservedNames, column) {
		return column
	}
	return "row[" + toJSON(column) + "]"
}

func printed(expression string) string { return "{{ " + expression + " }}" }

func message(role, content string) string {
	return fmt.Sprintf("{'role': '%s', 'content': %s}", role, content)
}

// turnColumns are the columns of rows with one question and its answer, as in Alpaca. Each may be empty.
type turnColumns struct {
	question        []string // joined by a line break
	system, history string
	answer          string
	rejected        string
	lastOnly        bool // the replies of history are not trained
	needsList       bool // the chat has tools, which only a list of messages can have
}

// joinCells returns the Jinja expression for the columns' texts, of which a line break joins those that are not empty.
func joinCells(columns []string) string {
	if len(columns) == 1 {
		return cell(columns[0])
	}
	var parts []string
	for _, column := range columns {
		parts = append(parts, cell(column))
	}
	return "[" + strings.Join(parts, " or '', ") + ` or ''] | select | join('\n')`
}

func (c turnColumns) layout() (l layout) {
	question := joinCells(c.question)
	l.prompt = printed(question)
	if c.system != "" || c.history != "" || c.needsList {
		turns := startTurns(c.system)
		if c.history != "" {
			turns += fmt.Sprintf("{%% for turn in %s or [] %%}{%% set _ = turns.extend([%s, %s]) %%}{%% endfor %%}",
				cell(c.history), message("user", "turn[0]"), message("assistant", "turn[1]"))
		}
		if c.history != "" && !c.lastOnly && c.rejected == "" && c.answer != "" {
			all := fmt.Sprintf("(turns + [%s, %s]) | chat", message("user", question), message("assistant", cell(c.answer)))
			return layout{completion: turns + printed(all)}
		}
		l.prompt = turns + printed(fmt.Sprintf("(turns + [%s]) | chat", message("user", question)))
	}
	if c.rejected != "" {
		l.chosen, l.rejected = printed(cell(c.answer)), printed(cell(c.rejected))
	} else if c.answer != "" {
		l.completion = printed(cell(c.answer))
	}
	return l
}

// startTurns sets the variable turns to a list with any system message of a column.
func startTurns(system string) string {
	if system == "" {
		return "{% set turns = [] %}"
	}
	return fmt.Sprintf("{%% set turns = [%s] if %s else [] %%}", message("system", cell(system)), cell(system))
}

// chatLayout reads the list of messages in an expression, which prelude may define.
func chatLayout(prelude, messages string, lastOnly bool) layout {
	if lastOnly {
		return layout{prompt: prelude + printed(messages+"[:-1] | chat"), completion: prelude + printed(messages+"[-1:] | chat")}
	}
	return layout{completion: prelude + printed(messages+" | chat")}
}

// nativeChats names the layout that reads a column of messages as it is, or "".
func nativeChats(column string) string {
	return map[string]string{"messages": "messages", "conversations": "sharegpt"}[column]
}
