package chat

import (
	"fmt"
	"strings"

	"github.com/tidwall/gjson"
)

// maxMessages bounds the memory of one chat, since a parsed message takes about 50 times the bytes of a short one.
const maxMessages = 10_000

var errTooManyMessages = fmt.Errorf("the chat exceeds the limit of %d messages; split it into shorter chats", maxMessages)

// CheckLength rejects a JSON row that has a list of too many messages, without parsing them.
// Chats in other forms are rejected as they are parsed.
func CheckLength(row string) error {
	const maxDepth = 4 // reaches the messages of a logged request
	if hasLongChat(gjson.Result{Type: gjson.JSON, Raw: row}, maxDepth) {
		return errTooManyMessages
	}
	return nil
}

func hasLongChat(v gjson.Result, depth int) bool {
	if len(v.Raw) < maxMessages*len(`{"from":"ai"}`) || depth == 0 {
		return false
	}
	if strings.HasPrefix(v.Str, "[") || strings.HasPrefix(v.Str, "{") {
		v = EmbeddedJSON(v)
	}
	if v.IsArray() && RoleOf(EmbeddedJSON(v.Get("0"))) != "" {
		return v.Get("#").Int() > maxMessages
	}
	for _, member := range v.ForEach {
		if v.Type == gjson.JSON && hasLongChat(member, depth-1) {
			return true
		}
	}
	return false
}
