package engine

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/logger"
)

// dragonboat's logger factory is global and can be set only once. The loggers that it creates therefore forward to libraryLogger,
// which holds the logger of the node that started last.
var (
	libraryLoggerOnce sync.Once                   //nolint:gochecknoglobals // the library's own logger is global
	libraryLogger     atomic.Pointer[slog.Logger] //nolint:gochecknoglobals // the library's own logger is global
)

func logLibraryTo(log *slog.Logger) {
	libraryLogger.Store(log)
	libraryLoggerOnce.Do(func() {
		logger.SetLoggerFactory(func(pkg string) logger.ILogger { return libraryLog{pkg} })
	})
}

// libraryLog adapts dragonboat's logging to slog. Info messages are logged at debug level.
type libraryLog struct{ pkg string }

// SetLevel implements logger.ILogger. It does nothing, because the slog handler decides which levels are logged.
func (libraryLog) SetLevel(logger.LogLevel) {}

// Debugf implements logger.ILogger. It discards the library's debug messages.
func (libraryLog) Debugf(string, ...any) {}

// Infof implements logger.ILogger.
func (l libraryLog) Infof(format string, args ...any) {
	l.log((*slog.Logger).Debug, format, args)
}

// Warningf implements logger.ILogger. It logs at debug level, because dragonboat warns during every election and
// restart. The host logs the relevant events.
func (l libraryLog) Warningf(format string, args ...any) {
	l.log((*slog.Logger).Debug, format, args)
}

// Errorf implements logger.ILogger. It logs dragonboat's transport errors at debug level, because shards/raft/transport already
// reports unreachable nodes, with advice and without repeating itself.
func (l libraryLog) Errorf(format string, args ...any) {
	if l.pkg == "transport" {
		l.log((*slog.Logger).Debug, format, args)
		return
	}
	l.log((*slog.Logger).Error, format, args)
}

// Panicf implements logger.ILogger. The library relies on it not returning.
func (l libraryLog) Panicf(format string, args ...any) {
	l.log((*slog.Logger).Error, format, args)
	panic(fmt.Sprintf(format, args...)) //nolint:forbidigo // the library would continue if this returned
}

func (l libraryLog) log(level func(*slog.Logger, string, ...any), format string, args []any) {
	level(libraryLogger.Load(), "consensus library", "package", l.pkg, "text", fmt.Sprintf(format, args...))
}
