# For `buf lint`, and for `buf breaking` in `cargo xtask test --all` (https://buf.build). The build uses protox.
version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
  except:
    # Services are called Secrets, Regions, Admin: what they serve, without a suffix that says nothing.
    - SERVICE_SUFFIX
    # Between nodes, a request or answer is shared where two calls mean the same (Vote and PreVote, Append and AppendStream).
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
breaking:
  use:
    # Fields, numbers and names stay: JSON names are used too.
    - FILE
    # A field or a value of an enum may go if its number and its name are reserved.
    - ENUM_VALUE_NO_DELETE_UNLESS_NAME_RESERVED
    - ENUM_VALUE_NO_DELETE_UNLESS_NUMBER_RESERVED
    - FIELD_NO_DELETE_UNLESS_NAME_RESERVED
    - FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED
  except:
    - ENUM_VALUE_NO_DELETE
    - FIELD_NO_DELETE
  # Rolling upgrade from 0.16.0: it has the RPC GetReaders and its request, but never calls it.
  ignore_only:
    RPC_NO_DELETE: [proto/pi/raft/v1/raft.proto]
    MESSAGE_NO_DELETE: [proto/pi/raft/v1/raft.proto]
