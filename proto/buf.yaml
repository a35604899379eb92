# The step protos of .ci/run runs `buf lint`, and `buf breaking` against the latest release.
version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
    - COMMENTS
  except:
    # Enums stand inside their message, which is the prefix already (AIP-126). So JSON and grpcurl show "state": "HELD", not "STATE_HELD".
    - ENUM_VALUE_PREFIX
  # These files declare an option of another project, under its names.
  ignore:
    - proto/google
  ignore_only:
    # Replicas alone use these calls. A pre-vote asks what a vote asks, and CompareMembers says the same in both directions.
    RPC_REQUEST_RESPONSE_UNIQUE:
      - proto/tenure/peer/v1/peer.proto
    RPC_REQUEST_STANDARD_NAME:
      - proto/tenure/peer/v1/peer.proto
    RPC_RESPONSE_STANDARD_NAME:
      - proto/tenure/peer/v1/peer.proto
breaking:
  use:
    # What is on disk and on the wire keeps its meaning, and JSON keeps its names.
    - WIRE_JSON
    # Generated code keeps its names and its files.
    - FILE
  except:
    # A field may go. WIRE_JSON then requires that its number and its name are reserved.
    - FIELD_NO_DELETE
  ignore_only:
    # No program has generated code for these messages, so one may go with the last field that uses it.
    MESSAGE_NO_DELETE:
      - proto/tenure/peer
