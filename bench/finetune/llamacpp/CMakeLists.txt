# Builds decode.c against llama.cpp, with its CPU backend for this machine. The Makefile copies this file
# beside the unpacked sources.
cmake_minimum_required(VERSION 4.4)
project(llama-decode C CXX)

set(CMAKE_BUILD_TYPE Release)
set(BUILD_SHARED_LIBS OFF)
foreach(backend METAL BLAS)
  set(GGML_${backend} OFF CACHE BOOL "")
endforeach()
add_subdirectory(llama.cpp)

# Most of libllama loads models or describes other architectures, and optimizing that would double the build time.
# ggml, which has the kernels, and the files that run for every token keep the release flags.
target_compile_options(llama PRIVATE -O0)
foreach(name batch context graph hparams impl kv-cache)
  set_source_files_properties(llama.cpp/src/llama-${name}.cpp TARGET_DIRECTORY llama PROPERTIES COMPILE_OPTIONS -O3)
endforeach()

add_executable(decode decode.c)
target_compile_features(decode PRIVATE c_std_23)
target_link_libraries(decode PRIVATE llama)
