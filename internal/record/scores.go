package record

// TaskDetails are the scores that depend on the kind of a task's answers. Those that do not apply are nil.
// Each Baseline is the score of the best constant reply.
type TaskDetails struct {
	Labels *LabelScore `json:"labels,omitempty"`
	JSON   *JSONScore  `json:"json,omitempty"`
	Calls  *CallScore  `json:"tool_calls,omitempty"`
	Lists  *ListScore  `json:"lists,omitempty"`
	Text   *TextScore  `json:"text,omitempty"`
	Boxes  *BoxScore   `json:"boxes,omitempty"`
	Points *PointScore `json:"points,omitempty"`
	Spans  *SpanScore  `json:"time_spans,omitempty"`

	Edits   *EditScore   `json:"edits,omitempty"`
	Numbers *NumberScore `json:"numbers,omitempty"`
	// TopReplyShare is the share of the most common reply. It is 0 in older records.
	TopReplyShare float64 `json:"top_reply_share,omitempty"`
	// Repeated is set if nearly all replies are equal although the expected answers differ.
	Repeated *RepeatedReply `json:"repeated_reply,omitempty"`
	// Confidence is set if the answers are short.
	Confidence *ConfidenceScore `json:"confidence,omitempty"`
}

// ConfidenceScore relates accuracy to the probability of a reply, with its stop token.
type ConfidenceScore struct {
	Thresholds []ConfidenceGroup `json:"thresholds"` // each has all replies above its probability
	Bins       []ConfidenceGroup `json:"bins"`       // each ends where the next begins
	CutOff     int               `json:"cut_off"`    // replies that a limit ended, which are in no group
}

// ConfidenceGroup covers the replies in a range of probabilities. Its pointers are nil if there are none.
type ConfidenceGroup struct {
	Above           float64     `json:"above"` // the exclusive lower bound
	Examples        int         `json:"examples"`
	Share           float64     `json:"share"` // of all examples
	Correct         int         `json:"correct"`
	Accuracy        *float64    `json:"accuracy"`
	Interval        *[2]float64 `json:"interval"` // 95%, Wilson
	MeanProbability *float64    `json:"mean_probability"`
}

// TextScore covers the examples whose expected answer is free text.
type TextScore struct {
	Examples int     `json:"examples"`
	ChrF     float64 `json:"chrf"` // of the corpus, from 0 to 100, with sacreBLEU's defaults
	Baseline float64 `json:"baseline"`
	// Mismatched is ChrF if each reply is paired with another example. It is much lower if replies follow their prompts.
	Mismatched float64 `json:"mismatched"`
}

// EditScore compares what the replies and the expected answers change in their inputs. A copy of the input scores 0.
type EditScore struct {
	Examples  int     `json:"examples"`
	F1        float64 `json:"f1"` // the mean over the rows that need an edit or get one
	Baseline  float64 `json:"baseline"`
	Unchanged int     `json:"unchanged"` // replies that equal their inputs
}

// NumberScore describes a task whose answers are numbers. A reply that is none counts as the far end of their range.
type NumberScore struct {
	Examples    int     `json:"examples"`
	Valid       int     `json:"valid"` // replies that are numbers
	MAE         float64 `json:"mae"`
	BaselineMAE float64 `json:"baseline_mae"` // of the median
	RMSE        float64 `json:"rmse"`
	Pearson     float64 `json:"pearson"` // 0 for a constant reply
	Spearman    float64 `json:"spearman"`
	RSquared    float64 `json:"r_squared"` // 0 for the best constant reply, which is the mean
}

// ListScore counts the items of the lists in all answers.
type ListScore struct {
	Examples  int     `json:"examples"`
	Expected  int     `json:"expected"`
	Predicted int     `json:"predicted"`
	Correct   int     `json:"correct"`
	Precision float64 `json:"precision"`
	Recall    float64 `json:"recall"`
	F1        float64 `json:"f1"`
	Baseline  float64 `json:"baseline"` // of F1
	// Unit is "spans" for tags such as B-PER, "positions" for other lists with an item per token, "order" for items
	// that must be in the expected order, and empty for items in any order.
	Unit       string  `json:"unit,omitempty"`
	AnyOrderF1 float64 `json:"any_order_f1,omitempty"` // if Unit is "order"
}

// PointScore covers the examples that expect a box. A reply is a hit if its only point is inside that box.
// With a Radius, the answers are points instead, and Accuracy gives partial credit for replies with several.
type PointScore struct {
	Examples  int     `json:"examples"`
	Predicted int     `json:"predicted"` // replies with one point
	Hits      int     `json:"hits"`
	Accuracy  float64 `json:"accuracy"`
	Baseline  float64 `json:"baseline"` // of the best constant point
	Radius    float64 `json:"radius,omitempty"`
}

// SpanScore compares time spans in videos by their intersection over union.
type SpanScore struct {
	Examples int     `json:"examples"`
	MeanIoU  float64 `json:"mean_iou"`
	// The shares of examples with an IoU of at least 0.3, 0.5 and 0.7.
	Recall30 float64 `json:"recall_30"`
	Recall50 float64 `json:"recall_50"`
	Recall70 float64 `json:"recall_70"`
	Baseline float64 `json:"baseline"` // of MeanIoU
}

// BoxScore counts bounding boxes as the items of a ListScore. One is correct if it has the label of an
// expected box and an IoU of at least 0.5 with it; each box is matched once.
type BoxScore struct {
	ListScore
	MeanIoU float64 `json:"mean_iou"` // over the expected boxes; 0 for one without a match
}

// RepeatedReply is a reply that a model gave to Count examples.
type RepeatedReply struct {
	Text   string `json:"text"`
	Count  int    `json:"count"`
	CutOff bool   `json:"cut_off,omitempty"` // only their beginnings are known to be equal
}

// LabelScore describes a task whose answers are a small set of labels.
type LabelScore struct {
	Labels     int         `json:"count"`      // distinct expected answers
	MacroF1    float64     `json:"macro_f1"`   // the unweighted mean over those
	Unknown    int         `json:"unknown"`    // replies that are none of them
	Confusions []Confusion `json:"confusions"` // the most frequent
	Baseline   float64     `json:"baseline"`   // of MacroF1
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
	FieldAccuracy float64      `json:"field_accuracy"` // over all fields of all examples
	Baseline      float64      `json:"baseline"`       // of FieldAccuracy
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

	Baseline float64 `json:"baseline"` // of Correct / Expected
	// NoCallExpected counts the examples that offer tools but expect text, and NoCallCorrect the replies that are text.
	NoCallExpected int `json:"no_call_expected"`
	NoCallCorrect  int `json:"no_call_correct"`
}
