// Command generate is protoc-gen-connect-go with two changes: the clients that it writes make their unary calls through package
// unary, and they are set up on first use. buf runs it in the root of the repository.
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
	code, err := shareUnary(code)
	if err == nil {
		code, err = setUpOnUse(code)
	}
	if err != nil {
		return "", err
	}
	formatted, err := format.Source([]byte(code))
	return string(formatted), err
}

func shareUnary(code string) (string, error) {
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
	return withImport(code, "unary", "github.com/flotillakv/flotilla/proto/unary"), nil
}

// constructor matches a client's constructor and the start of its type. The groups are the end of the signature, the statements
// before the literal, the type's name without "Client", the fields of the literal, and the type's comment.
var constructor = regexp.MustCompile(`(?s)(opts \.\.\.connect\.ClientOption\) \w+Client \{\n)(.*?)\treturn &(\w+)Client\{\n(.*?)\n\t\}\n\}\n\n(//[^\n]*\n)type \w+Client struct \{`)

// procedureCall matches a client's method up to the field of its procedure.
var procedureCall = regexp.MustCompile(`(?m)^(\s*return c\.)(\w+\.Call)`)

// setUpOnUse moves the work of each client's constructor to its first call. That work decodes the descriptor of the service and sets
// up every procedure. The SDK has a client for each service, of which a short-lived program uses one.
func setUpOnUse(code string) (string, error) {
	if len(constructor.FindAllString(code, -1)) != strings.Count(code, "opts ...connect.ClientOption") {
		return "", fmt.Errorf("this version of the plugin writes constructors that do not match %s", constructor)
	}
	code = constructor.ReplaceAllString(code, `${1}opts = slices.Clone(opts)
		return &${3}Client{sync.OnceValue(func() *${3}Procedures {
			${2}return &${3}Procedures{
				${4}
			}
		})}
	}

	${5}type ${3}Client struct {
		procedures func() *${3}Procedures
	}

	type ${3}Procedures struct {`)
	code = procedureCall.ReplaceAllString(code, "${1}procedures().$2")
	return withImport(withImport(code, "slices", "slices"), "sync", "sync"), nil
}

func withImport(code, name, path string) string {
	return strings.Replace(code, "import (\n", fmt.Sprintf("import (\n%s %q\n", name, path), 1)
}
