// Command barecli reads or writes a key with nothing but the standard library. It shows how quickly any Go program could do that.
//
//	barecli get KEY
//	barecli put KEY VALUE
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
)

func main() {
	if err := run(context.Background(), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "barecli:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) < 2 {
		return errors.New("expected get KEY or put KEY VALUE")
	}
	url, body := os.Getenv("FLOTILLA_API_URL")+"/v1/kv/"+args[1], strings.NewReader(strings.Join(args[2:], ""))
	request, err := http.NewRequestWithContext(ctx, strings.ToUpper(args[0]), url, body)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+os.Getenv("FLOTILLA_API_KEY"))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		return errors.New(response.Status)
	}
	_, err = io.Copy(os.Stdout, response.Body)
	return err
}
