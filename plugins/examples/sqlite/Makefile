# Builds the plug-in. It needs a C compiler, make, and SQLite with its header.
CFLAGS ?= -O2 -g
SOURCES = engine.c files.c index.c jobs.c log.c open.c store.c
sqlite.so: $(SOURCES) engine.h store.h ../../abi/include/chronik_plugin.h
	$(CC) -std=c23 -Wall -Wextra $(CFLAGS) -fPIC -shared -fvisibility=hidden -I../../abi/include -o $@ $(SOURCES) $(LDFLAGS) -lsqlite3 -pthread
	@# A broker loads nothing that others may change.
	chmod go-w $@ .
