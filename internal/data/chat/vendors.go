package chat

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// This file converts the content parts of Gemini and Bedrock to those of Anthropic, and their tools to plain functions.

const vendorCorrection = "the content parts and tools of Gemini and Bedrock are read"

// convertParts returns a message's content in the form that readParts and appendResults read.
func (c *Conversation) convertParts(content gjson.Result) gjson.Result {
	if !content.IsArray() {
		return content
	}
	var parts []string
	changed := false
	for _, part := range content.ForEach {
		converted := convertPart(part)
		changed = changed || converted != part.Raw
		parts = append(parts, converted)
	}
	if !changed {
		return content
	}
	c.correct(vendorCorrection)
	return gjson.Parse("[" + strings.Join(parts, ",") + "]")
}

func convertPart(part gjson.Result) string {
	if !part.IsObject() || hasMember(part, "text") {
		return part.Raw
	}
	for key, v := range part.ForEach {
		if key.Str == "refusal" && v.Str != "" {
			return v.Raw
		} else if !v.IsObject() {
			continue
		}
		switch id := quote(firstOf(v, "id", "toolUseId").Str); key.Str {
		case "functionCall", "function_call", "toolUse":
			return fmt.Sprintf(`{"type":"tool_use","id":%s,"name":%s,"input":%s}`, id, quote(v.Get("name").Str), cmp.Or(firstOf(v, "args", "input").Raw, "{}"))
		case "functionResponse", "function_response":
			return fmt.Sprintf(`{"type":"tool_result","tool_use_id":%s,"content":%s}`, id, asText(v.Get("response")))
		case "toolResult":
			return fmt.Sprintf(`{"type":"tool_result","tool_use_id":%s,"content":%s,"is_error":%t}`, id, resultParts(v.Get("content")), v.Get("status").Str == "error")
		case "reasoningContent":
			if text := v.Get("reasoningText.text"); text.Exists() {
				return `{"type":"thinking","thinking":` + text.Raw + "}"
			}
			return `{"type":"redacted_thinking"}`
		case "inlineData", "inline_data", "fileData", "file_data":
			kind, _, _ := strings.Cut(firstOf(v, "mimeType", "mime_type").Str, "/")
			if kind == "text" {
				return `{"document":{"format":"txt","source":{"bytes":` + cmp.Or(v.Get("data").Raw, "null") + "}}}"
			}
			media := mediaPart(cmp.Or(kind, "file"), v.Get("data"), firstOf(v, "fileUri", "file_uri"))
			return strings.TrimSuffix(media, "}") + videoOptions(firstOf(part, "videoMetadata", "video_metadata")) + "}"
		case "image":
			return convertImage(part)
		case "executableCode", "executable_code":
			return `{"type":` + key.Raw + "}"
		case "citationsContent":
			var text strings.Builder
			for _, block := range v.Get("content").Array() {
				text.WriteString(block.Get("text").Str)
			}
			return quote(text.String())
		case "guardContent":
			return cmp.Or(v.Get("text.text").Raw, part.Raw)
		case "cachePoint":
			return `""`
		}
	}
	return part.Raw
}

// videoOptions converts Gemini's videoMetadata to further members of a video part.
func videoOptions(metadata gjson.Result) (members string) {
	for _, names := range [][]string{{"video_start", "startOffset", "start_offset"}, {"video_end", "endOffset", "end_offset"}, {"fps", "fps"}} {
		value := firstOf(metadata, names[1:]...)
		if seconds := strings.TrimSuffix(value.Str, "s"); gjson.Valid(seconds) {
			value.Raw = seconds
		}
		if value.Raw != "" {
			members += "," + quote(names[0]) + ":" + value.Raw
		}
	}
	return members
}

// convertImage converts Bedrock's image, and returns any other part as it is.
func convertImage(part gjson.Result) string {
	if source := part.Get("image.source"); source.IsObject() {
		return mediaPart("image", source.Get("bytes"), source.Get("s3Location.uri"))
	}
	return part.Raw
}

func mediaPart(kind string, base64, url gjson.Result) string {
	return fmt.Sprintf(`{"type":%s,"base64":%s,"url":%s}`, quote(kind), quote(base64.Str), quote(url.Str))
}

// resultParts converts the content of Bedrock's toolResult.
func resultParts(content gjson.Result) string {
	var parts []string
	for _, part := range content.Array() {
		if hasMember(part, "json") {
			parts = append(parts, asText(part.Get("json")))
		} else {
			parts = append(parts, convertImage(part))
		}
	}
	return "[" + strings.Join(parts, ",") + "]"
}

// asText returns a JSON string with the text of v.
func asText(v gjson.Result) string {
	if v.Type == gjson.JSON {
		if text, err := JSONText(v); err == nil {
			return quote(text)
		}
	}
	return quote(v.String())
}

// convertTools lists each function of Gemini's declarations or Bedrock's specifications. Other values stay as they are.
func convertTools(v gjson.Result) gjson.Result {
	if !strings.Contains(v.Raw, `eclarations"`) && !strings.Contains(v.Raw, `"toolSpec"`) {
		return v
	}
	var tools []string
	changed := false
	for _, tool := range v.Array() {
		functions := firstOf(tool, "functionDeclarations", "function_declarations", "toolSpec").Array()
		if len(functions) == 0 && !hasMember(tool, "cachePoint") {
			tools = append(tools, tool.Raw)
		}
		for _, function := range functions {
			tools = append(tools, convertFunction(function))
			changed = true
		}
	}
	if !changed {
		return v
	}
	return gjson.Parse("[" + strings.Join(tools, ",") + "]")
}

// upperCaseType matches a type as Gemini's schemas spell it.
var upperCaseType = lazyregexp.New(`"type"\s*:\s*"(?:OBJECT|ARRAY|STRING|NUMBER|INTEGER|BOOLEAN|NULL)"`)

func convertFunction(function gjson.Result) string {
	for _, path := range []string{"inputSchema.json", "parametersJsonSchema", "parameters_json_schema"} {
		if schema := function.Get(path); schema.Type != gjson.Null {
			return replaceMember(function, strings.TrimSuffix(path, ".json"), "parameters", schema.Raw)
		}
	}
	return upperCaseType.ReplaceAllStringFunc(function.Raw, strings.ToLower)
}

// AreTools reports whether v is a list of tool definitions, as opposed to calls or other records.
func AreTools(v gjson.Result) bool {
	if !v.IsArray() {
		return false
	}
	function := innerFunction(convertTools(v).Get("0"))
	return hasMember(function, "name") && hasMember(function, "description") && (hasMember(function, "parameters") || hasMember(function, schemaNames...))
}
