package httpapi

// batchOperation describes the route for batches. OpenAPI 3.0 has no streams, so each schema is that of one line.
func batchOperation() object {
	command := object{
		"type": "object", "required": []string{"@type"}, "properties": object{"@type": nonEmpty()}, "additionalProperties": true,
		"description": "The command's name in @type, beside its fields. In the encoding protobuf, value has the binary message in base64.",
	}
	fields := object{"kind": nonEmpty(), "id": nonEmpty(), "key": nonEmpty(), "command": command}
	for _, name := range []string{"issued_at", "if_version", "no_wait", encodingParameter} {
		fields[name] = parameter(name)["schema"]
	}
	request := object{"type": "object", "required": []string{"kind", "id", "command"}, "properties": fields, "additionalProperties": false}
	answer := outcomeSchema(object{
		"line": typed("integer"), "kind": typed("string"), "id": typed("string"), "key": typed("string"), "reply": object{},
		"title": typed("string"), "status": typed("integer"), "retry_after": typed("integer"),
	})
	parameters := sharedParameters()
	for _, name := range batchParameters() {
		parameters = append(parameters, parameter(name))
	}
	return object{
		"operationId": "batch", "summary": "Send many commands, each once for its key", "parameters": parameters,
		"requestBody": object{"required": true, "description": "One line of JSON for each command.", "content": content(jsonLines, request)},
		"responses": object{
			"200": object{
				"description": "One line of JSON for each command, in no order. The outcome of a command without a line is unknown.",
				"content":     content(jsonLines, answer),
			},
			"default": object{"description": "A refusal of the whole batch. After 429 and 5xx, retry with the same keys.", "content": content(problemJSON, reference("Problem"))},
		},
	}
}
