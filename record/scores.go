package record

// TaskDetails are the scores that depend on the kind of a task's answers. Those that do not apply are nil.
type TaskDetails struct {
	Labels *LabelScore `json:"labels,omitempty"`
	JSON   *JSONScore  `json:"json,omitempty"`
	Calls  *CallScore  `json:"tool_calls,omitempty"`
}

// LabelScore describes a task whose answers are a small set of labels.
type LabelScore struct {
	Labels     int         `json:"count"`      // distinct expected answers
	MacroF1    float64     `json:"macro_f1"`   // the unweighted mean over those
	Unknown    int         `json:"unknown"`    // replies that are none of them
	Confusions []Confusion `json:"confusions"` // the most frequent
}

// Confusion counts one wrong reply to one label.
type Confusion struct {
	Expected string `json:"expected"`
	Got      string `json:"got"`
	Count    int    `json:"count"`
}

// JSONScore covers the examples whose expected answer is a JSON object or array.
type JSONScore struct {
	Examples      int          `json:"examples"`
	Valid         int          `json:"valid"` // replies that are one too
	ValidRate     float64      `json:"valid_rate"`
	Fields        []FieldScore `json:"fields"` // the most frequent
	OmittedFields int          `json:"omitted_fields,omitempty"`
}

// FieldScore covers the examples whose expected answer has a field.
type FieldScore struct {
	Name     string  `json:"name"` // a path, such as address.city
	Examples int     `json:"examples"`
	Correct  int     `json:"correct"`
	Accuracy float64 `json:"accuracy"`
}

// CallScore counts tool calls. The counts from Correct to Missing add up to Expected.
type CallScore struct {
	Expected       int `json:"expected"`
	Correct        int `json:"correct"`
	WrongArguments int `json:"wrong_arguments"`
	WrongName      int `json:"wrong_name"`
	Malformed      int `json:"malformed"`
	Missing        int `json:"missing"`
	Extra          int `json:"extra"` // beyond the number that an example expects
}
