version: v2
modules:
  - path: proto
lint:
  use: [STANDARD]
  ignore: [proto/google]
  except:
    # The API's names are fixed by the design: EntityService.Submit takes a SubmitRequest
    # and both Outcome and Cancel share one request and one response.
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
    - ENUM_VALUE_PREFIX
    - ENUM_ZERO_VALUE_SUFFIX
breaking:
  # Stored data and nodes of the last release depend on the wire format. "scripts/stage/compat" also checks the JSON of writ.v1.
  use: [WIRE]
