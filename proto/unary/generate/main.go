// Command generate is protoc-gen-connect-go with one change: the clients that it writes make their unary calls through package
// unary. buf runs it in the root of the repository.
package main

import (
	"context"
	"fmt"
	"go/format"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/pluginpb"
)

func main() {
	if err := run(context.Background()); err != nil { //nolint:forbidigo // main makes the first one
		fmt.Fprintln(os.Stderr, "generate clients:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	plugin := exec.CommandContext(ctx, "go", "tool", "-modfile=ops/tools/go.mod", "protoc-gen-connect-go")
	plugin.Stdin, plugin.Stderr = os.Stdin, os.Stderr
	data, err := plugin.Output()
	if err != nil {
		return err
	}
	var response pluginpb.CodeGeneratorResponse
	if err := proto.Unmarshal(data, &response); err != nil {
		return err
	}
	for _, file := range response.GetFile() {
		code, err := rewrite(file.GetContent())
		if err != nil {
			return fmt.Errorf("%s: %w", file.GetName(), err)
		}
		file.Content = &code
	}
	if data, err = proto.Marshal(&response); err == nil {
		_, err = os.Stdout.Write(data)
	}
	return err
}

// unaryMethod is the end of a client's method: the type of its response, and its field.
var unaryMethod = regexp.MustCompile(`\(\*([\w.]+), error\) \{
	response, err := c\.(\w+)\.CallUnary\(ctx, connect\.NewRequest\(req\)\)
	if response != nil \{
		return response\.Msg, err
	\}
	return nil, err
`)

func rewrite(code string) (string, error) {
	methods := unaryMethod.FindAllStringSubmatch(code, -1)
	if len(methods) != strings.Count(code, ".CallUnary(") {
		return "", fmt.Errorf("this version of the plugin writes its methods otherwise than %s", unaryMethod)
	}
	if len(methods) == 0 {
		return code, nil
	}
	code = unaryMethod.ReplaceAllString(code, "(*$1, error) {\nreturn c.$2.Call(ctx, req)\n")
	for _, method := range methods { // what these miss does not compile
		code = regexp.MustCompile(`(\t`+method[2]+`(?: +\*|: ))connect(\.(?:New)?Client\[)`).ReplaceAllString(code, "${1}unary$2")
	}
	formatted, err := format.Source([]byte(strings.Replace(code, "import (\n", "import (\nunary \"github.com/flotillakv/flotilla/proto/unary\"\n", 1)))
	return string(formatted), err
}
