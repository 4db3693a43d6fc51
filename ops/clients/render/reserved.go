package render

import (
	"regexp"
	"strings"
	"sync"
)

// reserved matches the variables with which a document's publisher could run code in the application, or redirect its requests.
// Either would disclose the application's credentials, which are usually stronger than the publisher's.
//
//nolint:gochecknoglobals // a constant, which is compiled on first use so that other commands start faster
var reserved = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)^(` + strings.Join(reservedNames(), "|") + `)$`) })

func reservedNames() []string {
	return []string{
		// Flotilla's own settings, and where it finds its contexts.
		`_?FLOTILLA_\w*|HOME|XDG_CONFIG_HOME`,
		// Proxies, name resolution and trusted certificates.
		`(HTTPS?|ALL|NO|FTP|SOCKS|WSS?|GRPC|NO_GRPC)_PROXY|GLOBAL_AGENT_\w*|NODE_USE_ENV_PROXY|HOSTALIASES|LOCALDOMAIN|RES_OPTIONS`,
		`SSL_CERT_(FILE|DIR)|SSLKEYLOGFILE|OPENSSL_\w*|(REQUESTS|CURL|AWS)_CA_BUNDLE|CURL_HOME|GRPC_DEFAULT_SSL_ROOTS_FILE_PATH`,
		`NODE_EXTRA_CA_CERTS|NODE_TLS_REJECT_UNAUTHORIZED|DENO_CERT`,
		// The dynamic loader, the C library and shells.
		`PATH|LD_\w*|DYLD_\w*|GCONV_PATH|GLIBC_TUNABLES|LOCPATH|NLSPATH`,
		`SHELL|IFS|BASH_ENV|BASH_FUNC_\w*|BASHOPTS|SHELLOPTS|PS4|PROMPT_COMMAND|CDPATH|ZDOTDIR|BROWSER`,
		// Language runtimes, and the tools that start applications.
		`NODE_(OPTIONS|PATH|REPL_EXTERNAL_MODULE|COMPILE_CACHE)|NPM_CONFIG_\w*|YARN_\w*|COREPACK_\w*|BUN_(OPTIONS|INSPECT\w*)|DENO_(DIR|V8_FLAGS)`,
		`PYTHON(PATH|HOME|STARTUP|INSPECT|WARNINGS|BREAKPOINT|USERBASE|PLATLIBDIR|PYCACHEPREFIX|EXECUTABLE)|GUNICORN_CMD_ARGS|UWSGI_\w*`,
		`PIP_\w*|UV_((DEFAULT_|EXTRA_)?INDEX\w*|FIND_LINKS|PYTHON\w*|(CONFIG|ENV)_FILE|PROJECT\w*)|TS_NODE_(COMPILER|TRANSPILER|PROJECT)`,
		`PERL(5OPT|5LIB|5DB|LIB)|RUBY(OPT|LIB)|GEM_(HOME|PATH)|BUNDLE_(GEMFILE|PATH)|PHPRC|PHP_INI_SCAN_DIR|LUA_(INIT|PATH|CPATH)\w*`,
		`JAVA_(TOOL_OPTIONS|OPTIONS|OPTS|HOME)|(_|JDK_|IBM_|OPENJ9_)JAVA_OPTIONS|CLASSPATH|(JVM|CATALINA|MAVEN|GRADLE)_OPTS`,
		`DOTNET_(STARTUP_HOOKS|ADDITIONAL_DEPS|ROOT|DIAGNOSTICPORTS)|CORECLR_\w*|ERL_([AZ]?FLAGS|LIBS)|ELIXIR_ERL_OPTIONS`,
		`GO(FLAGS|PROXY|ROOT|TOOLCHAIN)|GIT_(SSH\w*|CONFIG\w*|EXEC_PATH|ASKPASS|PROXY_COMMAND)`,
		// Files that can set the variables above, or name a command to run.
		`DOTENV_CONFIG_\w*|AWS_CONFIG_FILE`,
	}
}
