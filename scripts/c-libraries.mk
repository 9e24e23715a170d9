# Shortens the builds of the C libraries that have their own makefiles. `.cargo/config.toml` names this file in MAKEFILES, so GNU Make
# reads it first. Cargo passes the tested variables to each build script.

# librdkafka always selects -O2. If Cargo's profile is unoptimized, only the compression codecs and checksums keep that level.
ifeq ($(CARGO_PKG_NAME) $(OPT_LEVEL),rdkafka-sys 0)
rd%o: CFLAGS += -O0
endif

# jemalloc compiles each file three times: to list its symbols, for libjemalloc.a, and for libjemalloc_pic.a. Only the last is linked.
ifeq ($(CARGO_PKG_NAME) $(CARGO_CFG_TARGET_OS),tikv-jemalloc-sys linux)
override C_OBJS :=
endif
