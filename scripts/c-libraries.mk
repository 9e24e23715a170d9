# Shortens the builds of the C libraries that have their own makefiles. `.cargo/config.toml` names this file in MAKEFILES, so GNU Make
# reads it first. Cargo passes the tested variables to each build script.

# librdkafka would ignore the level in Cargo.toml. Its bundled compression codecs and checksums still do, and are always optimized.
ifeq ($(CARGO_PKG_NAME),rdkafka-sys)
rd%o: CFLAGS += -O$(OPT_LEVEL)
endif

# jemalloc compiles each file three times: to list its symbols, for libjemalloc.a, and for libjemalloc_pic.a. Only the last is linked.
ifeq ($(CARGO_PKG_NAME) $(CARGO_CFG_TARGET_OS),tikv-jemalloc-sys linux)
override C_OBJS :=
endif
