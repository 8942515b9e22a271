// This target only declares the native library's functions, but SwiftPM requires a source file.

#include "ChatdFFI.h"
