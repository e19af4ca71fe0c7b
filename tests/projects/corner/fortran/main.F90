#include "name.h"
module NAME
  use shapes
end module

program main
  use NAME
  use, intrinsic :: ieee_arithmetic
  !$ use omp_lib
  print *, sides, area(3), ieee_is_nan(1.0)
end program
