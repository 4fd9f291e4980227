package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
	"unicode/utf16"
)

// readObject parses a JSON object, and refuses it if any object in it has a name twice.
func readObject(content string) map[string]any {
	if !json.Valid([]byte(content)) { // This also limits the depth, and refuses text after the object.
		must(0, errors.New("the file is not JSON"))
	}
	decoder := json.NewDecoder(strings.NewReader(content))
	decoder.UseNumber()
	fields, isObject := readValue(decoder).(map[string]any)
	if !isObject {
		must(0, errors.New("the file is not a JSON object"))
	}
	return fields
}

func readValue(decoder *json.Decoder) any {
	switch token := must(decoder.Token()); token {
	case json.Delim('{'):
		fields := map[string]any{}
		for decoder.More() {
			name := must(decoder.Token()).(string)
			if _, isRepeated := fields[name]; isRepeated {
				must(0, errors.New("a name occurs twice in one object"))
			}
			fields[name] = readValue(decoder)
		}
		must(decoder.Token())
		return fields
	case json.Delim('['):
		items := []any{}
		for decoder.More() {
			items = append(items, readValue(decoder))
		}
		must(decoder.Token())
		return items
	default:
		return token
	}
}

// canonical writes a value of readValue as RFC 8785 does, so that the result does not depend on how a file is formatted.
func canonical(value any) []byte {
	var parts []string
	switch value := value.(type) {
	case map[string]any:
		byUTF16 := func(a, b string) int { return slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b))) }
		for _, name := range slices.SortedFunc(maps.Keys(value), byUTF16) {
			parts = append(parts, fmt.Sprintf("%s:%s", canonical(name), canonical(value[name])))
		}
		return []byte("{" + strings.Join(parts, ",") + "}")
	case []any:
		for _, item := range value {
			parts = append(parts, string(canonical(item)))
		}
		return []byte("[" + strings.Join(parts, ",") + "]")
	case string:
		for _, char := range value {
			if char < ' ' || char == '"' || char == '\\' {
				quoted := must(json.Marshal(string(char)))
				parts = append(parts, string(quoted[1:len(quoted)-1]))
			} else {
				parts = append(parts, string(char))
			}
		}
		return []byte(`"` + strings.Join(parts, "") + `"`)
	case json.Number:
		shortest := must(json.Marshal(must(value.Float64()) + 0)) // Adding 0 turns -0 into 0.
		written, isNumber := new(big.Rat).SetString(value.String())
		if signed, _ := new(big.Rat).SetString(string(shortest)); !isNumber || written.Cmp(signed) != 0 {
			must(0, errors.New("a number has more digits than its signature covers"))
		}
		return shortest
	default:
		return must(json.Marshal(value))
	}
}
