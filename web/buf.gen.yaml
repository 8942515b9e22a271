version: v2
inputs:
  - directory: ../wire/proto
plugins:
  - local: protoc-gen-es
    out: sdk/gen
    opt:
      - target=ts
      - import_extension=js
      - rewrite_imports=@bufbuild/protobuf/codegenv2:../codegen.js
