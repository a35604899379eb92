# `buf lint proto` in .ci/run and `buf breaking` in tests/released/programs.sh read this file.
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
    # Code that is generated anew keeps its names, so no message, field or call may go.
    - PACKAGE
  ignore_only:
    # Refusal has the fields 1 to 3 of the first release, with their meaning there. The second release reserves them.
    RESERVED_MESSAGE_NO_DELETE:
      - proto/tenure/peer/v1/log.proto
