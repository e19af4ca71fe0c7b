module shapes
  include 'sides.inc'
  interface
    module function area(side)
      integer :: area, side
    end function
  end interface
end module
