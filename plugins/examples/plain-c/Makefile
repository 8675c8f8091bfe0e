# Builds the plug-in; nothing but a C compiler and make is needed.
CFLAGS ?= -O2 -g
plain.so: plain.c ../../abi/include/chronik_plugin.h
	$(CC) -std=c23 -Wall -Wextra $(CFLAGS) -fPIC -shared -fvisibility=hidden -I../../abi/include -o $@ plain.c -pthread
