version: v2
clean: true
inputs:
  - directory: .
    paths:
      - proto/flotilla/v1
      # For the console alone: the package leaves it out.
      - proto/flotilla/admin/v1
plugins:
  - local: ["node", "sdk/ts/node_modules/@bufbuild/protoc-gen-es/bin/protoc-gen-es"]
    out: sdk/ts/src/gen
    opt:
      - target=ts
      - import_extension=js
