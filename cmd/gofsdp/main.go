// Command gofsdp trains and fine-tunes language models with fully sharded data
// parallelism. See docs/reference/commands.md for its subcommands.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"

	"github.com/alecthomas/kong"
	"golang.org/x/term"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/infer"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/cgroup"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// commands is the command line. Its flags are frozen by a test. The help lists the
// commands and their groups in the order of these fields.
type commands struct {
	Init     initCommand    `cmd:"" group:"start" help:"Write a configuration: a short one for --model and --data or for another trainer's command, or one with all defaults."`
	Train    trainCommand   `cmd:"" group:"start" help:"Train or fine-tune a model."`
	Generate infer.Generate `cmd:"" group:"start" help:"Continue a prompt, hold a conversation, or answer every row of a dataset."`

	Plan   planCommand   `cmd:"" group:"prepare" help:"Check whether a run fits in memory, and predict its speed."`
	Data   dataCommand   `cmd:"" group:"prepare" help:"Prepare data."`
	Config configCommand `cmd:"" group:"prepare" help:"Inspect the configuration format."`

	Eval       infer.Eval        `cmd:"" group:"results" help:"Measure a model's loss on a dataset, or its accuracy on a task."`
	Report     reportCommand     `cmd:"" group:"results" help:"Summarize what a run showed, and write its report.html, serving.md and Modelfile."`
	Diff       diffCommand       `cmd:"" group:"results" help:"Compare runs: their scores, and the inputs and results that differ."`
	Runs       runsCommand       `cmd:"" group:"results" help:"List runs with their results and the settings that differ."`
	Checkpoint checkpointCommand `cmd:"" group:"results" help:"List, verify and export checkpoints."`

	Deploy deployCommand `cmd:"" group:"kubernetes" help:"Run on Kubernetes as a KubeRay RayJob."`

	Submit submitCommand `cmd:"" group:"ray" help:"Train on a Ray cluster."`
	Job    jobCommand    `cmd:"" group:"ray" help:"Inspect or stop a submitted Ray job."`

	Doctor   doctorCommand   `cmd:"" group:"diagnose" help:"Check this machine's hardware, drivers and libraries, and suggest fixes."`
	GPUCheck gpuCheckCommand `cmd:"" group:"diagnose" name:"gpu-check" help:"Run GPU correctness and performance checks."`
	Flight   flightCommand   `cmd:"" group:"diagnose" help:"Show what each rank was doing when a run failed (flight recorder)."`

	Bench benchCommand `cmd:"" group:"bench" help:"Run benchmarks."`

	Completion completionCommand `cmd:"" group:"other" help:"Print a shell completion script. Load it with: source <(gofsdp completion bash)"`
	Version    versionCommand    `cmd:"" group:"other" help:"Print the version."`

	Launch        launchCommand        `cmd:"" group:"internal" help:"Train as the entrypoint of a Ray job or RayJob."`
	Agent         agentCommand         `cmd:"" group:"internal" help:"Join this machine to a run started with train --manual."`
	Rank          rankCommand          `cmd:"" group:"internal" hidden:"" help:"Run one rank; started by an agent."`
	ReceiveInputs receiveInputsCommand `cmd:"" group:"internal" hidden:"" help:"Store large inputs; started by deploy run."`
	RemoveInputs  removeInputsCommand  `cmd:"" group:"internal" hidden:"" help:"Remove unpacked inputs; started by the launcher and agents."`
	ServeResults  serveResultsCommand  `cmd:"" group:"internal" hidden:"" help:"Serve a run directory; started by deploy fetch."`

	VersionFlag versionFlag `name:"version" help:"Print the version."`
}

// app is what sub-commands run with.
type app struct {
	args     []string        // the command line, without the program
	ctx      context.Context // ends with an interruption
	out      io.Writer
	err      io.Writer
	terminal bool                     // out is one
	unsaid   error                    // why out could not be written
	sources  map[string]config.Source // of the values of the configuration
}

// printf writes to the user. The first error becomes that of the command.
func (a *app) printf(format string, args ...any) {
	if _, err := fmt.Fprintf(a.out, format, args...); err != nil && a.unsaid == nil {
		a.unsaid = err
	}
}

func (a *app) console() infer.Console { return infer.Console{Context: a.ctx, Out: a.out, Err: a.err} }

func main() {
	cgroup.LimitProcs("")
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

// run parses and executes a command line and returns the exit code.
func run(args []string, stdout, stderr io.Writer) int {
	ctx, stop := exit.HandleSignals()
	defer stop()
	a := &app{args: args, ctx: ctx, out: stdout, err: stderr}
	if f, ok := stdout.(*os.File); ok {
		a.terminal = term.IsTerminal(int(f.Fd()))
	}
	code := -1
	parser := newParser(kong.Writers(stdout, stderr), kong.Exit(func(c int) { code = c }), kong.Bind(a, a.console()), onlyCommand(args))
	if len(args) == 0 { // to be shown what there is, but no success
		parser.Stdout = stderr
		parser.Parse([]string{"--help"})
		return exit.Usage
	}
	command, err := parser.Parse(args)
	if code >= 0 { // --help or --version has been printed
		return code
	}
	if err != nil {
		fmt.Fprintf(stderr, "gofsdp: %s\n", usageError(err))
		return exit.Usage
	}
	normalizeS3URLs(command)
	if err = command.Run(a); err == nil {
		err = a.unsaid
	}
	if code = exit.Code(a.ctx, err); code != 0 && code != exit.Interrupted && code != exit.Terminated {
		a.complain(err)
	}
	return code
}

// normalizeS3URLs applies text.WithS3Scheme to the flags and arguments, except free text and another trainer's command.
func normalizeS3URLs(command *kong.Context) {
	for _, p := range command.Path {
		value := p.Positional
		if p.Flag != nil && p.Flag.PlaceHolder != "TEXT" && p.Flag.PlaceHolder != "REGEXP" {
			value = p.Flag.Value
		}
		if value == nil || value.Name == "command" {
			continue
		}
		switch target := value.Target.Addr().Interface().(type) {
		case *string:
			*target = text.WithS3Scheme(*target)
		case *[]string:
			for i, item := range *target {
				(*target)[i] = text.WithS3Scheme(item)
			}
		}
	}
}

// newParser returns the parser of the command line.
func newParser(options ...kong.Option) *kong.Kong {
	return kong.Must(&commands{}, append(options, kong.Name("gofsdp"), kong.Description(description),
		helpGroups, kong.HelpOptions{Compact: true, FlagsLast: true})...)
}

// onlyCommand leaves out the other commands if args start with one. Reading all flags' tags takes 5 ms, in every rank too.
func onlyCommand(args []string) kong.Option {
	var others []string
	found := false
	for field := range reflect.TypeFor[commands]().Fields() {
		if _, isCommand := field.Tag.Lookup("cmd"); !isCommand {
			continue
		}
		if len(args) > 0 && args[0] == strings.ToLower(field.Name) && args[0] != "completion" { // that lists them all
			found = true
		} else {
			others = append(others, field.Name)
		}
	}
	if !found {
		return kong.IgnoreFields()
	}
	return kong.IgnoreFields(`^commands\.(` + strings.Join(others, "|") + `)$`)
}

// usageError says what is wrong with a command line, and where to look.
func usageError(err error) string {
	help := "gofsdp --help"
	if parse, ok := errors.AsType[*kong.ParseError](err); ok {
		if at := parse.Context.Command(); at != "" {
			// Without the arguments, which stand there as <name>.
			at, _, _ = strings.Cut(at, " <")
			help = "gofsdp " + at + " --help"
		}
	}
	return fmt.Sprintf("%s (see %s)", parserWords.Replace(noValue.ReplaceAllString(err.Error(), "missing value")), help)
}

// parserWords puts the parser's words for types and places into a user's.
var parserWords = strings.NewReplacer(
	"a valid 64 bit int", "an integer", "a valid 64 bit uint", "a non-negative integer",
	"expected float value", "expected a number", " (short flag)", "", `, expecting "<arg>"`, "",
	`expected "<`, `missing argument "<`,
)

// noValue is what the parser says of a flag at the command line's end.
var noValue = lazyregexp.New(`expected \w+ value but got "EOL" \(<EOL>\)`)
