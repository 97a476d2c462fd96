package scenario

// Scenario is one benchmark comparison, stored as a YAML file: what is compared, how it is
// measured, and why that is fair.
type Scenario struct {
	Name     string `yaml:"-" json:"name"` // file name without its extension
	Title    string `yaml:"title" json:"title"`
	Compared string `yaml:"compared" json:"compared"`
	Counted  string `yaml:"counted" json:"counted"`
	Fair     string `yaml:"fair" json:"fair"`

	Rounds int    `yaml:"rounds" json:"rounds"` // each round runs every program once; a reliable result needs at least 5
	Work   Work   `yaml:"work" json:"work"`
	Sides  []Side `yaml:"sides" json:"sides"`

	Ratios []Ratio `yaml:"ratios" json:"ratios,omitempty"`
	Shares []Share `yaml:"shares" json:"shares,omitempty"`
	// Agree is the maximum allowed relative difference between any two programs' losses at
	// each step. If it is 0, losses are not compared.
	Agree float64 `yaml:"agree" json:"agree,omitempty"`
}

// Values of Work.Kind.
const (
	Steps       = "steps"       // training steps, for each of Work.Cases
	Collectives = "collectives" // collectives, at each of Work.Sizes
	Operations  = "operations"  // the operations of a training step, each against its roofline
	Startup     = "startup"     // time from launch to the end of the first training step
)

// Work is the workload that every benchmarked program runs. Each receives it in a Task file.
type Work struct {
	Kind      string `yaml:"kind" json:"kind"`
	Model     string `yaml:"model" json:"model,omitempty"`         // model name for model.Resolve
	Precision string `yaml:"precision" json:"precision,omitempty"` // f32, or bf16 compute with fp32 master weights and reductions
	Length    int    `yaml:"length" json:"length,omitempty"`       // tokens per sequence
	Sequences int    `yaml:"sequences" json:"sequences,omitempty"` // sequences per rank and micro-batch
	Ranks     int    `yaml:"ranks" json:"ranks,omitempty"`
	Threads   int    `yaml:"threads" json:"threads,omitempty"` // threads per rank
	Warm      int    `yaml:"warm" json:"warm,omitempty"`       // untimed warmup steps or repetitions
	Timed     int    `yaml:"timed" json:"timed,omitempty"`     // timed steps or repetitions

	// Cases are the training configurations, which a program interleaves within one run. A
	// comparison with PyTorch has only one.
	Cases []StepCase `yaml:"cases" json:"cases,omitempty"`
	// Sizes lists the full tensor sizes for collectives, in MiB.
	Sizes []int64 `yaml:"sizes" json:"sizes,omitempty"`
}

// StepCase is one training configuration to benchmark.
type StepCase struct {
	Name         string `yaml:"name" json:"name"`
	Ranks        int    `yaml:"ranks" json:"ranks,omitempty"` // 0 means Work.Ranks
	Mesh         string `yaml:"mesh" json:"mesh,omitempty"`   // empty means all ranks on one node
	Strategy     string `yaml:"strategy" json:"strategy"`
	MicroBatches int    `yaml:"micro_batches" json:"micro_batches,omitempty"` // 0 means 1
	Recompute    string `yaml:"recompute" json:"recompute,omitempty"`         // activation checkpointing; empty means none
}

// Side is one of the programs that a scenario compares, such as gofsdp or PyTorch FSDP2.
type Side struct {
	Name string `yaml:"name" json:"name"`
	// Command is the program and its arguments. It runs in the repository root, in its own
	// process group, with "--task FILE" appended unless Marker is set. "gofsdp" is replaced by
	// this binary and "python" by the interpreter of the PyTorch baselines' virtual
	// environment. "{scratch}" in an argument is replaced by an empty directory that is
	// removed after the run.
	Command []string `yaml:"command" json:"command"`
	// Marker is a regular expression, used only in startup scenarios. Startup ends when the
	// program prints a matching line, after which the program may exit on its own.
	Marker string `yaml:"marker" json:"marker,omitempty"`
}

// Values of Ratio.By.
const (
	BySpeed  = "speed"  // throughput ratio: Against's time over Of's, for equal work
	ByMemory = "memory" // Of's peak memory over Against's
)

// Ratio compares the speed or memory of two measurements. Of and Against are "SIDE" if the
// program has one case, and otherwise "SIDE/CASE". A trailing "*" matches every case with
// that prefix that both programs have.
type Ratio struct {
	Of      string  `yaml:"of" json:"of"`
	Against string  `yaml:"against" json:"against"`
	By      string  `yaml:"by" json:"by"`
	Firm    float64 `yaml:"firm" json:"firm,omitempty"` // required threshold: a minimum for speed, a maximum for memory; 0 means none
	Aim     float64 `yaml:"aim" json:"aim,omitempty"`
	Why     string  `yaml:"why" json:"why,omitempty"` // note shown beside the metric
}

// Share requests a utilization metric: the fraction that a case reached of the machine's
// peak FLOP/s, or of the limit that the program reports in Case.Limit.
type Share struct {
	Of   string  `yaml:"of" json:"of"`
	Firm float64 `yaml:"firm" json:"firm,omitempty"`
	Aim  float64 `yaml:"aim" json:"aim,omitempty"`
	Why  string  `yaml:"why" json:"why,omitempty"`
}
